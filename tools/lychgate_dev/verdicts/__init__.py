"""The table with which `./run` ends: five protocols, each with the verdicts of three checks.

`protocols` says what belongs to each protocol, `judge` reads the verdicts from the reports of the
run, and `page` shows them to a person.
"""
