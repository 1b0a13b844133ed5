"""These commands let an operator check a directory, look into files and handle dead tasks."""
