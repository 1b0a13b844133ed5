"""Authors of a backend run the conformance suite here."""
