"""These are the maintainers' tools. They are not installed, and run in a checkout as `./dev NAME`.

    cli          lists the commands
    main_job     is what `./run` starts; verdicts/ makes the table and the page with which it ends
    simulator/   crashes the engine and its mutants at every step on a simulated disk
    machine      runs a Hypothesis machine that is derived from a TLA+ module
    walk/        takes every edge of TLC's state graphs on the engine
    history/     decides whether the specification allows a recorded history of the queue
    litmus/      compares real file systems with the file-system models
    crash/       runs `lychgate crash` on well-known programs
    bench/, soak/   measure the engine, and test a database under load
    results/, site/   generate pages

These tools may import the three installed packages, which import nothing from here.
"""
