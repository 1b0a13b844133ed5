"""The run of one scenario in real processes, with its faults.

running     gives a run its directory and its server, and merges its recording
runner      executes a scenario, and records its history
run         is that record, with the system calls and the faults
victim      numbers the system calls of a worker, and gives them their faults
target      is the backend under test, with its pool of workers
worker      is one adapter process, as the suite sees it
launch      turns a forked child into that process
libraries   imports what that child may inherit
printed     collects what the workers print
injector    holds a worker's system calls, and makes them fail or end early
commands    names the request that a held call sends to a server
commute     finds the pauses that would only repeat another
latency     tells a slow call to a server from one that waits for a lock
foreign     stops the suite at a task that it has not added
deadline    ends a run when the time limit is reached
roles       gives files names that are the same in every run
server      starts and stops the server of `--server`
supervisor  is the parent of that server, and ends all its processes
"""
