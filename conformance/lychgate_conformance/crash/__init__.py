"""This package computes every state in which a crash may leave the files.

    micro_ops      record what a run did to a disk, in the smallest parts that a crash can lose
    models         say what each file system keeps in order, and what a sync forces to the disk
    replay         builds the files that one power cut leaves
    timeline       says when each change is durable on a file system, and which changes it needs
    listing        lists the crash states of a whole run, the most revealing ones first
    fix            finds the cause of a bad state, the missing syncs, and the file systems
    file_states    lists the states of one file, for file-system models that order nothing
    ordered, ordered_sets   do the same for file-system models that order changes
    enumerate, bounded, state_sets   combine them: all crash states, or a sample within bounds
    state          is one crash state: it can be compared, mounted and written out
    paths          finds the inodes of a disk by their paths

The rules are those of docs/crash-handbook.md. Nothing here knows the engine, so recordings of any
program can be used.
"""
