"""These tools measure `lychgate crash` on other people's programs, and on large runs."""
