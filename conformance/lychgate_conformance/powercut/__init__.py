"""The enumeration of crash states: every state in which a power cut may leave the files.

    micro_ops  records what a run did to a disk, in the smallest parts that a crash can lose
    models     says what each file system keeps in order, and what a sync forces to the disk
    cuts       describes one power cut, and builds the files that it leaves
    timeline   says when each change is durable on a file system, and which changes it needs
    listing    lists the crash states of a whole run, the most revealing ones first
    fix        finds the cause of a bad state, the missing syncs, and the file systems
    moment     lists all crash states of one moment of a small run
    state      is one crash state: it can be compared, mounted and written out
    paths      finds the inodes of a disk by their paths

A *moment*, usually called `at`, is a length of the log of micro-ops. A change is identified by its
`number`, which is its index in `Replayer.changes`. It is *pending* until it is *settled*, which
means durable, or lost by a failed sync. A *cut* is one power cut: a moment and the changes that are
lost. A *report* is an acknowledgement that the program has given.

The rules are those of docs/explanation/crash-handbook.md. Nothing here knows the engine, so
recordings of any program can be used.
"""
