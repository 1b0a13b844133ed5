"""The smallest program that shows the rule of a lesson, and what a power cut leaves of its files.

programs    reads lessons.txt: the text and the small program of each lesson
run         carries them out on a simulated disk: which answers are possible
render      question, guess, answer, reasons, rule and correction, as HTML and as text
"""
