"""A lesson is a program of a few calls. The reader guesses how it ends, and then sees the answer.

`lesson.py` reads the lessons from `lessons.txt`. `simulate.py` computes their answers and traces,
`real_files.py` repeats their calls on real files, and `render.py` makes HTML and text of them.
"""
