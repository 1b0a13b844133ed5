"""`lychgate play` lets a person crash a small store on the simulated disk.

game      makes the moves: the next step of a worker, a kill, or a power cut and what it leaves
screen    shows the files and the possible moves as text
puzzles   sets five puzzles, in each of which the player tries to lose a record with one power cut
command   reads the moves from a person, a pipe or the command line
"""
