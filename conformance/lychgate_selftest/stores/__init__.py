"""The stores that the suite is tried on: correct ones, and copies of the original designs."""
