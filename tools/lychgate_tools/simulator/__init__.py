"""The simulator runs the engine on a simulated disk, and crashes it at every step.

    fs, threads, machine, process   simulate the file system, the locks and the processes
    stepping, steps                 run the engine one system call at a time, and name each call
    workload, starts                say what the processes do, and which files exist at the start
    target, calls                   make the calls of the engine, or of a mutant
    faults, fault_sweep             inject errors into system calls
    run                             performs one run, which a list of choices determines
    recovery                        opens the engine on a crash state, and caches the result
    oracle, dead_history, judge     decide whether a result is allowed
    explorer, campaign              try all schedules, crashes and injected errors within bounds
    plan, replay, shrink            repeat a failing run, and find the smallest one that still fails
    mutant, mutant_search           apply the bugs of engine_mutants.txt, and find them
    replay_command                  implements `lychgate replay` for a plan

A *crash state* is one state in which a power cut may leave the files. The crash states come from
`lychgate_conformance.crash`. A *finding* is a violated guarantee and the run that shows it.
"""
