"""The validation of a scenario that the user has written, so that no backend is blamed for it."""

from __future__ import annotations

from lychgate_conformance.adapter.schema import load
from lychgate_conformance.contract.scenario import (
    FILL,
    Json,
    Operation,
    Operations,
    Scenario,
    parse_operations,
    scenario,
)
from lychgate_conformance.errors import UsageError
from lychgate_conformance.execution.runner import ENDS
from lychgate_conformance.execution.target import BackendUnderTest

_SIZE_MAX = 100_000_000
"""The largest record, in bytes, that a user's scenario may ask for."""


def checked_scenario(backend: BackendUnderTest, text: str) -> Scenario:
    """Parse and validate a scenario that the user has written. Raise UsageError if it is wrong."""
    try:
        parsed = scenario(text)
        operations = parsed.before + parsed.during + parsed.after
        for fault in parsed.faults:
            operations += fault.concurrent_operations
        _check_operations(backend, operations, parsed.options)
    except ValueError as error:
        # A text with a fault looks like `user:password@host`, which no error may repeat.
        subject = "this" if "@" in text else repr(text)
        what = f"{subject} is neither the name nor the text of a scenario: {error}"
        raise UsageError(f"{what} (`lychgate conform --list` shows the scenarios)") from None
    return parsed


def check_then(backend: BackendUnderTest, text: str) -> None:
    """Raise UsageError unless the text of `--then` has only operations of this store."""
    try:
        _check_operations(backend, parse_operations(text), {})
    except ValueError as error:
        raise UsageError(f"--then takes operations, such as 'task:b pending': {error}") from None


def _check_operations(backend: BackendUnderTest, operations: Operations, options: Json) -> None:
    for operation in operations:
        if operation.verb == FILL:
            _check_fill(backend, operation)
        elif operation.verb not in ENDS:
            _check_operation(backend, operation, options)


def _check_fill(backend: BackendUnderTest, operation: Operation) -> None:
    """Raise ValueError unless a `fill` names a workload, and has the right form."""
    workloads = backend.scenarios.workloads
    if operation.key not in workloads:
        raise ValueError(f"{operation} names none of the workloads {', '.join(workloads)}")

    has_valid_fields = all(name == "skip" and text.isdigit() for name, text in operation.fields)
    if operation.worker != 1 or not has_valid_fields:
        raise ValueError(f"{operation} must have the form fill:{operation.key}*20,skip=300")


def _check_operation(backend: BackendUnderTest, operation: Operation, options: Json) -> None:
    """Raise ValueError for a request that the protocol forbids, so that no backend is blamed."""
    schema = load("protocol-1")
    known_options = schema.document["$defs"]["options"]["properties"]
    unknown = [name for name in options if name not in known_options]
    if unknown:
        raise ValueError(f"there is no option {unknown[0]!r}")
    if operation.size > _SIZE_MAX:
        raise ValueError(f"the size in {operation} is too large")

    # The schema also requires the fields that the runner would add, so they get dummy values.
    request = backend.client.request(operation, options, []) | {"id": 0, "store": 1}
    method = request["do"]
    if method == "open":
        request["path"] = "store"

    problem = schema.problem(request, f"{method}.request")
    if problem:
        raise ValueError(f"in {operation}, {problem}")
