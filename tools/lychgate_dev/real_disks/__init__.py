"""`./dev litmus` compares the crash states of real file systems with our file-system models.

    kernel        makes the system calls that Python lacks: mount, unshare, loop devices
    fuse          serves one block file from memory over /dev/fuse, and logs every write and flush
    blocklog      builds from that log the disk images that a power cut may leave
    filesystems   says how each file system is created and mounted, and which model describes it
    real          runs a litmus program in a mounted directory, and forces write-back between steps
    machine       puts a loop device and a file system on the block file
    explore       mounts and reads the images of one log, until none is left or the time is up
    driver        tests one file system, in a process and a mount namespace of its own
    jobs          starts the drivers, collects their results, and always ends them
    judge         compares the real states with those that the file-system models allow
    report, page  print the results, and write docs/reference/litmus.md
    handbook      writes the tables of docs/explanation/crash-handbook.md
    command       reads the command line

Nothing outlives a driver: its mounts are in its own namespace, loop devices detach at their last
close, and the block file is in the memory of its child. So even SIGKILL leaves at most an empty
directory.
"""
