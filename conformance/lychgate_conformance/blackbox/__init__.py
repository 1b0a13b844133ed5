"""The explorer runs any adapter under strace and tries every crash state of its files.

    strace, strace_adapter, strace_attach   start an adapter under strace and read the output
    descriptors, calls, data_calls, effects   turn its system calls into micro-ops of `crash`
    outside        follows the files that come from outside the recorded directory
    mapped         follows what a program writes through shared memory maps
    scope          decides which system calls are about the store
    recording      is a whole run with its acknowledgements, checked against the real files
    dialect, script   say what an adapter is asked to do, and what it then guarantees
    checker        shows crash states to a long-lived adapter
    explorer       records a script, on files of the backend or of its server
    examination    judges the crash states of one recording
    causes         names the causes of the bad ones, and the fsyncs that are missing
    successor      kills one worker, lets another go on, and then crashes the host
    kill_runner    kills the adapter before each of its system calls
    seccomp, listener, injector   count the calls of all threads together, and make one fail or kill
    syscalls, ptrace, pause, schedule, schedule_runner   stop one worker while others go on
    errnos, faults, fault_session, fault_runner, fault_verdict   make calls fail
    failed_state, explain   show a failure again, and tell it in words

`delivery_script` and `delivery_checker` are for the delivery queue. What a recording cannot explain
(an unknown call, a writable shared mapping) is NOT MEASURED, never a pass: at its end, the files
that it predicts are compared with those that exist.
"""
