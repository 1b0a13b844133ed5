"""What the folders of tests share.

Any test may use these helpers:

    paths          names places in the checkout.
    profiles       says how many examples a test tries, and whether their seeds are fixed.
    needs          skips a test where the system lacks strace, /proc or the fault injector.
    mounts         mounts a tmpfs, or skips a test that may not.
    programs       runs or parses a command of `lychgate` or `./dev`.
    processes      finds the processes that a command has left behind.
    languages      builds the command lines of the example adapters.
    database       reads and changes the tables of `Sql` behind its back.
    browser        gives a tab of a headless Chromium.

The machines in `derived/` are built on the harness for model-based testing:

graph          reads the state graph of a model from TLC.
spec_machine   is the base of a machine that has one rule for each action of a TLA+ module.
walk           runs such a machine along every edge of a graph, or along random edges.
search         runs a machine under Hypothesis, so that a failure can be repeated.
machines       says which module has which machine, and why the other modules have none.
scheduler      runs real threads one at a time, under a virtual clock.
stepping       lets a machine stop a thread of that scheduler before any system call.
host           is a simulated computer, which a power cut restarts.
disk_files     decodes the files of `Disk` without the engine.
events         defines the history of a queue.
queue_history  checks each task of such a history against OneTask.tla.
threads        checks each thread of a worker against OneThread.tla.
jobs           has the functions that `./dev walk` and `./dev chapters` call.
"""
