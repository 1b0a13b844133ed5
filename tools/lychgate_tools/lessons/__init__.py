"""Lessons: programs of a few calls, whose ending the reader guesses before seeing the answer.

`lesson.py` reads the lessons from `lessons.toml`. `simulate.py` computes their answers and traces,
`real_files.py` repeats their calls on real files, and `render.py` makes HTML and text of them.
"""
