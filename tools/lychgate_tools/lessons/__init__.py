"""Lessons: programs of a few calls, whose ending the reader guesses before seeing the answer.

command     is `lychgate explain`
lesson      reads the lessons from `lessons.toml`
simulate    computes their answers and traces
real_files  repeats their calls on real files
render      makes HTML and text of them
"""
