"""The simulator runs the engine on a simulated disk, and crashes it at every step.

    fs, threads, process    are the engine's two ports and its processes, simulated
    stepping, steps   run the engine one system call at a time, and name each call
    workload, starts   say what the processes do, and which files exist at the start
    target, calls  make the calls of the engine, or of a mutant
    run            is one run, fixed by a list of choices
    recovery       opens the engine on a crash state, and remembers the result
    oracle, dead_history, judge   decide whether a result is allowed
    explorer, fault_sweep, campaign   try all schedules, crashes and faults within bounds
    plan, replay, shrink   run a failure again, and find the smallest run that still fails
    mutant, mutant_search   inject the faults of engine_mutants.txt into the engine, and find them
    replay_command   is `lychgate replay` for a plan

The crash states come from `lychgate_conformance.crash`.
"""
