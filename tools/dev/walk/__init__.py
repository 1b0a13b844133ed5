"""This package lets the engine take every edge of TLC's state graphs, and compares the states.

`graph` gets the graph of a model from TLC, and `tour` finds paths that cover all its edges. A
*binding* takes the step of an edge in the engine, and compares the engine's state with the model's.
`dead_letters` is the binding of Lock and DeadTasks. The other modules use their Hypothesis machines
in model_tests/derived/, which `bindings` lists.
"""
