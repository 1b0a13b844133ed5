"""Traces that people can read, as a web page or as text.

`trace.py` defines the one form of a trace. Each `from_*.py` builds it from one source, with the
help of `disk.py`, `file_contents.py` and `sources.py`. `draw.py` and `figure.py` draw it,
`terminal.py` makes text of it, and `output.py` writes the result. `frame.py` has the HTML around
every page. `lessons/` has the lessons of the command in `explain.py`.
"""
