"""The backend under test: from what the user named to something that can be opened.

`disk`, `nil`, `package.module:factory` (`factory` may be dotted: a class method), or a command that
speaks the adapter protocol. Level 0 runs on one host, level 1 on many processes that load the same
name or run the same command; a factory that no other process can import is still good for level 0.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate_conformance import capabilities as _capabilities
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.store import OPTIONS, open_request
from lychgate_conformance.protocol.host import Host, HostPool, KillableHost, LocalHost, ProcessHost
from lychgate_conformance.protocol.resolve import Factory, resolve
from lychgate_conformance.protocol.served import ServerCommand, prepared, serving
from lychgate_conformance.protocol.session import Command
from lychgate_conformance.protocol.stdio import StdioHost
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import (
    AdapterError,
    BackendDied,
    Inconclusive,
    NotMeasured,
    UsageError,
)

_OPEN_LIMIT_S = 60.0


@dataclass(frozen=True, slots=True)
class Target:
    """A backend that was opened once and has the contract's shape."""

    name: str
    """What reports and replay commands call it."""
    capabilities: Capabilities
    declared: bool
    """Whether it declares its claims; if not, it is judged by the plain contract."""
    type_name: str
    spec: str | None = None
    """What a process of its own loads it by; None when only this process can."""
    factory: Factory | None = None
    """Set when level 0 is to run in this process."""
    command: Command | None = None
    """The adapter's, where it is one; `spec` and `factory` are None then."""
    clock: bool = False
    """Whether a queue takes the time from the suite."""
    methods: frozenset[str] = frozenset()
    """What it can be asked to do. A case that needs more is not claimed."""
    server: ServerCommand | None = None
    """The server that holds the store, if the suite starts it."""

    @property
    def words(self) -> tuple[str, ...]:
        """The end of a command line that names it."""
        return (self.name,) if self.command is None else ("--", *self.command.words)

    def new_host(self) -> Host:
        """Where level 0 runs."""
        if self.command is not None:
            return StdioHost(self.command)
        if self.factory is not None:
            return LocalHost(self.factory)
        assert self.spec is not None, "a target has a name to load it by, or a factory"
        return ProcessHost(self.spec)

    def new_pool(self) -> HostPool | None:
        """Where level 1 runs; None when no other process can load it."""
        backend = self.command or self.spec
        return None if backend is None else HostPool(backend)

    def new_process(self, prefix: Sequence[str] = ()) -> KillableHost:
        """A process of its own, with words in front of its command."""
        if self.command is not None:
            return StdioHost(replace(self.command, words=(*prefix, *self.command.words)))
        if self.spec is None:
            raise NotMeasured("no other process can import this factory: name it as module:factory")
        return ProcessHost.prefixed(self.spec, prefix)


def load_command(
    command: Command, overrides: Mapping[str, object] | None = None, base: str | None = None
) -> Target:
    """The target for an adapter's command. AdapterError when it cannot be tested at all."""
    name = shlex.join(command.words)
    about = _open_once(name, StdioHost(command), base)
    return replace(_target(name, about, _capabilities.STDIO, overrides), command=command)


@contextmanager
def on_server(command: ServerCommand, load: Callable[[], Target]) -> Iterator[Target]:
    """Start a server, and give the target that `load` returns once the backend can use it.

    Raises AdapterError if the server misbehaves. It is started and stopped once beforehand, so that
    this shows before the first case.
    """
    loaded: list[Target] = []

    def problem_of_use() -> str:
        try:
            loaded.append(load())
        except AdapterError as error:
            if "cannot load " in str(error):  # No server can make a missing module appear.
                raise
            return str(error)
        return ""

    with prepared(command) as server:
        with serving(server, problem_of_use):
            capabilities = replace(loaded[0].capabilities, uses_path=False)
        with serving(server, problem_of_use):
            yield replace(loaded[0], capabilities=capabilities, server=server)


def _target(
    name: str, about: Json, family: Capabilities, overrides: Mapping[str, object] | None
) -> Target:
    """What a host says of a backend, with the claims of its family where it declares none."""
    try:
        declared = _capabilities.merge(family, about["capabilities"] or {})
    except UsageError as error:
        raise AdapterError(f"{name} declares a claim that there is not: {error}") from error
    return Target(
        name,
        _capabilities.merge(declared, overrides or {}),
        declared=bool(about["capabilities"]),
        type_name=about["type"],
        clock=about["clock"],
        methods=frozenset(about["methods"]),
    )


def load_target(
    backend: str | Factory,
    overrides: Mapping[str, object] | None = None,
    in_process: bool = False,
    base: str | None = None,
) -> Target:
    """The target for a name or a factory. AdapterError when it cannot be tested at all.

    `in_process`: level 0 runs in this process, even where another could load the backend.
    `base`: where to make the directory in which it is opened once.
    """
    factory = resolve(backend) if isinstance(backend, str) else backend
    spec = backend if isinstance(backend, str) else _importable(backend)
    name = spec or str(getattr(backend, "__qualname__", type(backend).__qualname__))
    local = in_process or spec is None
    host: Host = LocalHost(factory) if local or spec is None else ProcessHost(spec)
    about = _open_once(name, host, base)
    if about["errors"]:
        raise AdapterError(
            f"{name} returned a {about['type']} that is no backend: {about['errors'][0]}"
        )
    if about["strange_capabilities"]:
        raise AdapterError(
            f"{name} declares claims that are no mapping: {about['strange_capabilities']}"
        )
    family = {"disk": _capabilities.DISK, "nil": _capabilities.NIL}.get(
        about["family"], _capabilities.STORE
    )
    target = _target(name, about, family, overrides)
    declared = target.declared or about["family"] is not None
    return replace(target, spec=spec, factory=factory if local else None, declared=declared)


def _open_once(name: str, host: Host, base: str | None) -> Json:
    """Opens the backend in an empty directory, asks what it is, and ends the host.

    What the backend puts beside that directory goes with it.
    """
    with tempfile.TemporaryDirectory(prefix="lychgate-", dir=base) as world:
        store = Path(world, "store")
        store.mkdir()
        try:
            kind = _answer(name, host, {"do": "about"})
            options = OPTIONS["delivery" if kind["profile"] == "delivery" else "tasks"]
            _answer(name, host, open_request(1, store, **options))
            about = _answer(name, host, {"do": "describe", "store": 1})
            _answer(name, host, {"do": "reset"})
        except (BackendDied, Inconclusive) as error:
            raise AdapterError(f"{name} cannot be opened: {error}") from error
        finally:
            host.end()
    return {**about, **kind}


def _answer(name: str, host: Host, request: Json) -> Json:
    """What a host answers to one of the first requests. AdapterError when it is an error."""
    reply = host.ask(request, _OPEN_LIMIT_S)
    if "error" in reply:
        error = reply["error"]
        text = error["text"].splitlines()[0] if error["text"] else "no message"
        raise AdapterError(f"{name} cannot be opened: {error['type']}: {text}", error["trace"])
    return reply["ok"]


def _importable(factory: Factory) -> str | None:
    """`module:qualname` when that leads back to this very object."""
    module, name = getattr(factory, "__module__", None), getattr(factory, "__qualname__", None)
    if not (isinstance(module, str) and isinstance(name, str)) or module == "__main__":
        return None
    spec = f"{module}:{name}"
    try:
        return spec if resolve(spec) is factory else None
    except AdapterError:
        return None
