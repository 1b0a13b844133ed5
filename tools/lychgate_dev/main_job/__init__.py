"""`./run`, which checks the specification, the engine and the disk backend.

A run consists of parts. Each part is a command that a person could type, and leaves a report.

    parts      lists the commands of a plain run and of `--all`
    processes  runs them one after another, and ends them on Ctrl-C
    outcomes   reads the report of one part
    result     combines the outcomes into a verdict, and says what was not run
    command    prints that result, and writes its page with the help of `verdicts`
"""
