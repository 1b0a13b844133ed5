"""The maintainers' tools, which are not installed and run in a checkout as `./dev NAME`.

`./dev --help` lists them. They may import the three installed packages, which import nothing from
here.

    run/         is `./run`, which judges each protocol with TLC, the machine and the suite
    walk         tests the engine along TLC's state graphs
    mutants      checks that the suite catches each deliberate bug
    bench/       compares the engine's speed with that of other queues
    real_disks/  compares real file systems with our file-system models
    crash/       repeats the published runs of the crash tester
    results/     runs the suite on the stores of other projects
    chapters/    writes "How it works"
    site/        builds the web site
    cli          lists the commands
    parallel     spreads work over processes

`walk` and `chapters/` run the Hypothesis machines, so they import `model_tests.harness.jobs`.
"""
