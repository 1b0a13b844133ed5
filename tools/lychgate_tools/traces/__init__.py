"""Traces that people can read, as a web page or as text.

trace                       defines the one form of a trace
from_tlc, from_dead_letter  build one from a counterexample of any module, or of DeadLetter.tla
disk, file_contents         work out what the files contain, and what a power cut may leave
sources                     quotes the code that takes a step
draw, figure, frame         make HTML of a trace, SVG of its files, and the page around them
terminal                    makes text of a trace
output                      writes a page to a file, or text to the terminal
"""
