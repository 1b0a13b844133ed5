"""The result of a run, and its formats for people and for programs.

result   is the report, with a verdict for each guarantee and the exit code
text     writes it for a terminal
data     writes it as JSON and as JUnit XML
known    reads the list of known failures
"""
