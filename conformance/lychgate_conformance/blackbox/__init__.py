"""This package tests a backend from outside: by its system calls, and by the files that it leaves.

An adapter is the process that runs the backend. A script is the list of operations that the adapter
is asked to do, and each operation is called a word. The world is the directory of one run.

    strace, strace_adapter, strace_attach   start an adapter under strace and read the output
    descriptors, calls, data_calls, effects   turn its system calls into micro-ops of `crash`
    outside        follows the files that come from outside the world
    mapped         follows what a program writes through shared memory maps
    scope          decides which system calls are about the store
    recording      holds a whole run with its acknowledgements, and checks it against the real files
    dialect, script   say what an adapter is asked to do, and what it then guarantees
    checker        shows crash states to a long-lived adapter
    reboot         gives that adapter a new boot id
    explorer       records a script, on files of the backend or of its server
    examination    judges the crash states of one recording
    causes         names the causes of the bad states, and the fsyncs that are missing
    successor      kills one worker, lets another go on, and then cuts the power
    kill_runner    kills the adapter before each of its system calls
    seccomp, listener, injector   count the calls of all threads, and fail or kill at one of them
    syscalls, ptrace, pause, schedule, schedule_runner   pause one worker while others go on
    errnos, faults, fault_session, fault_runner, fault_verdict   inject errors and judge the result
    failed_state, explain   keep a failure for a replay, and describe it in words

`delivery_script` and `delivery_checker` do the same for the delivery queue. At the end of a
recording, the files that it predicts are compared with the real ones. If they differ, or if a call
cannot be followed, the verdict is NOT MEASURED and never a pass.
"""
