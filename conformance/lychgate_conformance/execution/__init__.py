"""The run of one scenario in real processes, with its faults."""
