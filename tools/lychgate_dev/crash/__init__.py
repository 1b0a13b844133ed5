"""Measurements of `lychgate crash` on other people's programs."""
