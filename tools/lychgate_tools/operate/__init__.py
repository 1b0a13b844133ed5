"""These commands let an operator look into a store and handle its dead tasks."""
