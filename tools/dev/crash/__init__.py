"""Measurements of `lychgate crash`: on programs of other people, and on large runs."""
