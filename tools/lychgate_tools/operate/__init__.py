"""The commands with which an operator looks into a store and handles its dead tasks."""
