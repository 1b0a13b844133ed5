"""This package holds the engine to the specification. The machines in `derived/` are built on it.

    graph      reads the state graph of a model from TLC.
    twin       is the base of a machine that has one rule for each action of a TLA+ module.
    walk       runs such a machine along every edge of a graph, or lets Hypothesis choose the edges.
    machines   says which module has which machine, and why the other modules have none.
    scheduler  runs real threads one at a time, under a virtual clock.
    stepping   lets a machine stop a thread of that scheduler before any system call.
    host       is a simulated computer, which a power cut restarts.
    events     defines the history of a queue, and `judge` holds each of its tasks to OneTask.tla.
    threads    holds each thread of a worker to OneThread.tla.

No tool imports this package. `./dev walk` and `./dev chapters` start it as a process (`__main__`).
"""
