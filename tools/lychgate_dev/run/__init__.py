"""`./run`, which checks the five protocols in the specification and in the minimal engine.

A run consists of parts. Each part is a command that a person could type, and leaves a report.

    parts      lists the commands of a plain run and of `--all`
    processes  runs them one after another, and ends them on Ctrl-C
    outcomes   reads the report of one part
    protocols  says which models, actions and scenarios belong to each of the five protocols
    judge      reads the verdicts on each protocol from the reports
    result     combines the outcomes into a verdict, and says what was not run
    page       shows that result as HTML
    command    prints it, and writes the page
"""
