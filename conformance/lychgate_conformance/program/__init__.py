"""Any program that writes files can be tested here for what a power cut may leave of them.

    record     runs it under strace, and keeps what it did to the files of one directory
    versions   says what each path held over time, and so what a reader may expect there
    judge      finds the damage that a power cut may do, without knowing the program
    checker    shows crash states to a command of the user's
    checked    gives the verdict by that command, also for power cuts during a recovery
    findings   holds a verdict and its findings, and puts them into words
    kept       keeps the crash state of each finding for later
    states     writes crash states into directories, for a test

`lychgate crash` is the command, and `crash_states` is the function for tests.
"""
