"""The suite talks to a backend in its own process, in another one, or behind an adapter."""

from pathlib import Path

HOME = Path(__file__).parent
