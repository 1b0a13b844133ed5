"""The `lychgate` command checks the spec, tests backends and helps operators.

    cli, ui      find the command that was asked for, and print for people
    operate/     is for operators: doctor, inspect, sql, dead
    conform/     is for authors of a backend: conform, smoke, list, verify, replay
    check/       is for the TLA+ models: check, diagram; tlc/ runs TLC
    simulator/   runs the engine on a simulated disk, and crashes it at every step
    walk/        takes every edge of TLC's state graphs on the engine
    trace/       lets TLC check recorded runs of the engine
    page/, play/ show crashes to people
    litmus/      compares real file systems with the crash model
    bench/       measures the engine next to other queues
    project/     is for maintainers: requirements, contracts, results, site, soak

The engine and the conformance suite import nothing from here.
"""
