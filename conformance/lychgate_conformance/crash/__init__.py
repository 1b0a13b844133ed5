"""The crash model computes every state in which a crash may leave the files.

    micro_ops      record what a run did to a disk, in the smallest parts that a crash can lose
    models         say what a file system keeps in order, and what a sync forces to the disk
    file_states    lists the states of one file, for models that order nothing
    ordered, ordered_sets   do the same for models that order things
    enumerate, bounded, state_sets   combine them: all crash states, or a sample within bounds
    state          is one crash state: it can be compared, mounted and written out
    paths          finds the inodes of a disk by their paths

The rules are those of docs/crash-handbook.md. Nothing here knows the engine, so recordings of any
program can be used.
"""
