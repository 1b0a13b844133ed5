"""The Hypothesis profiles, which say how many examples the tests try, and which ones.

    quick     the default: fixed seeds, a fifth of the examples and of each sweep, no `weekly` test
    thorough  what `./test --all` uses: fixed seeds, all examples, and whole sweeps
    explore   like `thorough`, but with new seeds; it first repeats the examples that have failed

The seeds are fixed so that a user's run is the run that continuous integration has passed. Choose a
profile with pytest's option `--hypothesis-profile=NAME`.
"""

from __future__ import annotations

import math

from hypothesis import HealthCheck, settings

_ALL_EXAMPLES = 100

# By default, Hypothesis fails a test if an example takes more than 200 ms, or is slow to generate.
# That says how busy the machine is, and nothing about the code. We name the parent, because
# Hypothesis would choose another one where the variable CI is set.
_COMMON = settings(
    settings.get_profile("default"),
    max_examples=_ALL_EXAMPLES,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)

settings.register_profile("quick", _COMMON, derandomize=True, max_examples=_ALL_EXAMPLES // 5)
settings.register_profile("thorough", _COMMON, derandomize=True)
settings.register_profile("explore", _COMMON, print_blob=True)
settings.load_profile("quick")


def has_fixed_seeds() -> bool:
    return bool(settings().derandomize)


def is_quick() -> bool:
    return int(settings().max_examples) < _ALL_EXAMPLES


def scaled(examples: int) -> int:
    """Return the current profile's share of the examples that a thorough run tries."""
    return math.ceil(examples * int(settings().max_examples) / _ALL_EXAMPLES)


def sweep_stride() -> int:
    """Return N, where a sweep injects its fault at every Nth step of a call."""
    return math.ceil(_ALL_EXAMPLES / int(settings().max_examples))
