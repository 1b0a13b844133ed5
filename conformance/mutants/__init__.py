"""This package has the mutants that are not installed, and the control stores that they patch.

Each `.txt` file holds mutants in the form that `lychgate_conformance.mutants.mutant` describes.
A mutant names the cases that must fail on it, and `trial` checks that they do. A control store has
no bug, so the suite must find nothing in it.
"""

from __future__ import annotations

from lychgate_conformance.mutants import Mutant

CONTROL = "lychgate_conformance.mutants.stores.control:Control"
"""This is a correct task store that shares no code with the engine."""

QUEUES = ("examples.sqlite_queue:SqliteQueue", "mutants.stores.log_queue:LogQueue")
"""These are correct delivery queues that share no code with the engine."""

LANGUAGES = {
    "c": Mutant("c", "", "examples/c_adapter.c"),
    "node": Mutant("node", "", "examples/node_adapter.mjs"),
    "ruby": Mutant("ruby", "", "examples/ruby_adapter.rb"),
}
"""These are the adapters in other languages, without a patch."""
