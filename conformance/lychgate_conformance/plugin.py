"""With this plugin, `pytest --lychgate-backend=disk` runs the conformance cases as tests.

Each case becomes a test such as `lychgate::L0-ADD-001`, which `-k` can select. Level 0 runs in the
test process, so that coverage and debuggers see the backend. The other levels start processes,
which must be able to import the backend.

The fixture `lychgate_backend` returns the value of the option. The conftest.py of the root
directory may override it with a name or a factory. The fixture `crash_states` is for tests of any
program that writes files.

This module imports only the standard library and pytest, because no backend may be imported before
coverage has started.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

OPTION = "--lychgate-backend"


def pytest_addoption(parser: Any) -> None:
    group = parser.getgroup("lychgate", "conformance of a deferred-task backend")
    group.addoption(
        OPTION,
        metavar="BACKEND",
        default=None,
        help="run the lychgate conformance cases on a built-in backend, package.module:factory, or"
        " '-- COMMAND' of an adapter in any language",
    )
    group.addoption(
        "--lychgate-level",
        metavar="N",
        type=int,
        action="append",
        default=[],
        help="run only this level",
    )
    group.addoption(
        "--lychgate-capability",
        metavar="NAME=VALUE",
        action="append",
        default=[],
        help="override a capability that the backend declares",
    )
    group.addoption(
        "--lychgate-profile",
        choices=["tasks", "delivery"],
        default="tasks",
        help="the backend is a task store or a delivery queue (default: tasks)",
    )
    group.addoption(
        "--lychgate-model",
        choices=["portable", "ext4", "xfs", "btrfs"],
        default="portable",
        help="try only what a power cut may do on ext4, xfs or btrfs (default: portable)",
    )
    group.addoption(
        "--lychgate-server",
        metavar="COMMAND",
        help="start the store's server, and crash it too, as --server of `lychgate conform` does",
    )
    group.addoption(
        "--lychgate-server-setup", metavar="COMMAND", help="run this once to prepare an empty {dir}"
    )
    group.addoption(
        "--lychgate-server-user",
        metavar="NAME",
        help="if you are root, run the server as this user",
    )
    group.addoption(
        "--lychgate-allow-unmeasured",
        action="store_true",
        help="do not fail if a capability cannot be measured on this machine",
    )
    group.addoption(
        "--lychgate-expect", metavar="FILE", help="known failures, as `lychgate expect` writes them"
    )
    group.addoption(
        "--lychgate-seed",
        metavar="N",
        type=int,
        default=0,
        help="seed of all random choices (default: 0)",
    )


def pytest_configure(config: Any) -> None:
    """Load the rest of the plugin if a backend is named."""
    if config.getoption(OPTION) is not None:
        from lychgate_conformance.runner import pytest_items

        config.pluginmanager.register(pytest_items, "lychgate-fixture")
        config.pluginmanager.register(pytest_items.Items(), "lychgate-items")


_CRASH_STATES = pytest.StashKey[list[Any]]()


@pytest.fixture
def crash_states(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[..., Iterator[Path]]]:
    """Give a test the function `crash_states(action)`.

    It calls `action` in an empty current directory, and iterates over the states in which a power
    cut may leave that directory. See `lychgate_conformance.program.states`.
    """
    from lychgate_conformance.program import states

    monkeypatch.chdir(tmp_path)
    made: list[states.StateDirectories] = request.node.stash.setdefault(_CRASH_STATES, [])

    def record(*args: Any, **options: Any) -> Iterator[Path]:
        made.append(states.crash_states(*args, **options))
        return made[-1]

    yield record
    for it in made:
        it.close()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Explain the crash state that a test was looking at when it failed."""
    report = (yield).get_result()
    if report.when == "call" and report.failed:
        for states in item.stash.get(_CRASH_STATES, []):
            if text := states.explain():
                report.sections.append(("lychgate: the crash state", text))
