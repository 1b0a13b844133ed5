"""These commands run whole campaigns with the simulator of `lychgate_tools.simulator`."""
