"""This package checks histories of the queue. `events` defines them, and `judge` judges them."""
