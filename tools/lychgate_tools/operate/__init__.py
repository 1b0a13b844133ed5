"""The commands with which an operator looks into a store and handles its dead tasks.

dead, depth, inspect, sql  are the subcommands with these names
directory                  checks the store that a command line names
lines                      locates the lines of a file, damaged or not
"""
