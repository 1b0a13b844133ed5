"""The maintainers' tools. They are not installed, and run in a checkout as `./dev NAME`.

    cli          lists the commands
    main_job     is what `./run` starts
    simulator/   crashes the engine and its mutants at every step on a simulated disk
    machine      runs a Hypothesis machine that is the twin of a TLA+ module
    walk/        takes every edge of TLC's state graphs on the engine
    litmus/      compares real file systems with the file-system models
    bench/, soak/   measure the engine, and test a database under load
    results/, site/, diagram, page   generate pages
    contracts    lets CrossHair confirm the contracts of the plain functions

These tools may import the three installed packages, which import nothing from here.
"""
