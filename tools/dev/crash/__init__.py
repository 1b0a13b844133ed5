"""These tools measure `lychgate crash` on other people's programs."""
