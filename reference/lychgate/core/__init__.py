"""The five protocols as straight-line code. `lychgate.Disk` runs on this code.

The files have the sections and the names of spec/DeadLetter.tla. Read them in this order:

    fs             the port through which the core makes every system call
    lines          the checksummed lines of which both kinds of file consist
    lock           the lock, and the dirty flag in its file
    dead_letters   tail repair, append, and compaction by rename
    handoff        the handoff from the write-ahead log to the dead letters
    wal            the write-ahead log of waiting tasks (spec/wal/Wal.tla)

A comment that is only a name, such as `FsyncDir`, gives the TLA+ action of its line.
The core imports nothing else of lychgate. Features such as group commit wrap it, in `disk/`.
"""
