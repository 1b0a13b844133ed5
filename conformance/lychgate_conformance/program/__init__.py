"""This package finds what a power cut may do to the files that any program writes.

    record     runs the program under strace, and keeps what it did to the files of one directory
    versions   says what each path held over time, and therefore what a reader may expect there
    moves      finds the files whose data the program may have moved into other files
    judge      finds the damage that a power cut may do, without knowing the program
    checker    shows crash states to a checker, which is a command that the user supplies
    checked    gives the verdict of such a checker, also for power cuts during a recovery
    findings   holds a verdict and its findings, and puts them into words
    kept       keeps the crash state of each finding, so that it can be replayed
    states     writes crash states into directories, for a test

`lychgate crash` is the command, and `crash_states` is the function for tests.
"""
