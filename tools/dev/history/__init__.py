"""Histories of the queue: `events.py` says what they contain, and `judge.py` judges them."""
