"""Litmus programs: short lists of file operations, each of which shows one fact about crashes.

program    parses such a list, and runs it on a simulated disk
programs   reads the programs that the lessons and the maintainers' measurements share
on_disk    runs a program with real system calls
"""
