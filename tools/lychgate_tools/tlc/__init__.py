"""These modules find TLC, run it, and decide how far its output can be trusted.

`toolchain` finds the jar and a Java, `runner` runs one model, `output` turns what TLC printed into
a verdict, `values` reads TLA+ values, `cfg` reads model files, `sany` reads modules.
"""
