"""State-graph tests: the engine takes every edge of TLC's state graphs, compared with the model.

`graph` gets the graph of a model out of TLC and keeps it, and `tour` plans a way over every edge.
Each specification module has a binding (`dead_tasks`, `wal`, `delivery`, `store`, `sql`,
`ids`), which makes the step of an edge on the engine and compares the whole state. The modules
`*_cells` say how the content of the model's files stands for bytes.
"""
