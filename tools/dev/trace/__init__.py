"""TLC decides here whether a recorded run of the engine is allowed by the specification.

`format` is the file, and `recorder` writes it from what a driver observes. The sources are
`simulated` (the simulator), `fibers` (asyncio tasks on real files) and `processes` (several real
processes). `*_observer` say how each store is called and what can be seen of it. `*_spec` know the
specification modules, `module` makes TLC's module of many traces, `check` runs it, and `explain`
says why a trace was rejected.
"""
