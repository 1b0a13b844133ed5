"""The search among the states that a power cut may leave of a recorded run.

`lychgate_conformance.powercut` lists those states, and these modules try a backend on them::

    trial          runs a scenario, and turns its bad crash states into findings
    crashes        judges one crash state
    site           has all that differs between a store in files and a server
    sample         chooses the moments of the crashes
    search         goes through their states, and assumes the `missing_syncs` that it finds
    cause          says why a state is bad
    fix            finds and tries the fsyncs that rule it out
    text           describes the crash
"""
