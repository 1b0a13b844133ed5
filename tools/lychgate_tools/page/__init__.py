"""These modules turn a trace into a page or a text that people can read.

document    the format (`steps-1.json` is its schema): builder, reader, state at a step
file_contents   what is in a file, as parts that can be drawn: records, torn lines, NULs
disk        the three lanes of a file on a simulated disk, and what a crash may leave of it
from_tlc, from_simulator, from_litmus, from_failure, from_program   the sources
sources     excerpts of spec and engine that a step links to
text, html  the two forms; page.html, page.css and page.js are what `html` puts into one file
lessons, explain   the scenarios of `lychgate explain`
real_files  the same scenarios on real files
"""
