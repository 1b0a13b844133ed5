"""The interface to TLC, the model checker of TLA+.

`toolchain` finds the jar and a Java, `runner` runs one model, `output` turns what TLC printed into
a verdict, `values` reads TLA+ values, `cfg` reads model files, and `sany` parses modules with the
help of `java`. `spec_dir` finds the models, `libraries` finds further modules, and `spec_text`
finds definitions without Java. `pluscal` compares an algorithm with its translation, and
`argument_cache` finds the models in which a bug of TLC could hide states.
"""
