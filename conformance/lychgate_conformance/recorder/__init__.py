"""Turns the system calls that strace has recorded into changes of a simulated disk."""
