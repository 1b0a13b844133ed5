"""The result of a run, and its formats for people and for programs.

result         is the report, with a verdict for each guarantee and the exit code
text           writes it for a terminal
finding_text   writes one finding, with its history
commands       gives it the commands that repeat it, and that check its fix
layout         wraps, aligns and colours the lines of both
data           writes the report as JSON and as JUnit XML
keep           writes a folder for each new finding
known          reads the list of known failures
"""
