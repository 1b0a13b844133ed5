"""Turn the backend that the user has named into a `Target`, which cases can open.

The user names a built-in backend, `package.module:factory`, or the command of an adapter. `factory`
may be a dotted name, such as that of a class method. Level 0 runs on one host. The other levels
start processes that load the same name or run the same command, so a factory that no other process
can import is tested only at level 0.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate_conformance import capabilities as _capabilities
from lychgate_conformance.adapter.host import Host, HostPool, KillableHost, LocalHost, ProcessHost
from lychgate_conformance.adapter.resolve import Factory, resolve
from lychgate_conformance.adapter.served import ServerCommand, prepared, serving
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.adapter.stdio import StdioHost
from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.store import OPTIONS, open_request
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
    """A target is a backend that was opened once and has the required methods."""

    name: str
    """Reports and replay commands use this name."""
    capabilities: Capabilities
    declared: bool
    """This is false if the backend declares no capabilities, so that the defaults apply."""
    type_name: str
    spec: str | None = None
    """Another process loads the backend by this name. It is None if no other process can."""
    factory: Factory | None = None
    """This is set if level 0 runs in this process."""
    command: Command | None = None
    """This is the command of an adapter. If it is set, `spec` and `factory` are None."""
    clock: bool = False
    """This is true if a queue takes its time from the suite."""
    methods: frozenset[str] = frozenset()
    """The backend has these methods. A case that needs another one is not supported."""
    server: ServerCommand | None = None
    """This server holds the store, if the suite starts one."""

    @property
    def words(self) -> tuple[str, ...]:
        """Return the arguments that name the backend on a command line."""
        return (self.name,) if self.command is None else ("--", *self.command.words)

    def new_host(self) -> Host:
        """Return a host for level 0."""
        if self.command is not None:
            return StdioHost(self.command)
        if self.factory is not None:
            return LocalHost(self.factory)
        assert self.spec is not None, "a target has a name to load it by, or a factory"
        return ProcessHost(self.spec)

    def new_pool(self) -> HostPool | None:
        """Return a pool of processes, or None if no other process can load the backend."""
        backend = self.command or self.spec
        return None if backend is None else HostPool(backend)

    def new_process(self, prefix: Sequence[str] = ()) -> KillableHost:
        """Start a process for the backend, with `prefix` in front of its command."""
        if self.command is not None:
            return StdioHost(replace(self.command, words=(*prefix, *self.command.words)))
        if self.spec is None:
            raise NotMeasured("no other process can import this factory: name it as module:factory")
        return ProcessHost.prefixed(self.spec, prefix)


def load_command(
    command: Command, overrides: Mapping[str, object] | None = None, base: str | None = None
) -> Target:
    """Return the target for an adapter. Raise AdapterError if it cannot be tested at all."""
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
    """Build a target from a host's description. `family` has the default capabilities."""
    try:
        declared = _capabilities.merge(family, about["capabilities"] or {})
    except UsageError as error:
        raise AdapterError(f"{name} declares an invalid capability: {error}") from error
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
    """Return the target for a name or a factory. Raise AdapterError if it cannot be tested.

    If `in_process` is true, level 0 runs in this process. The backend is opened once, in a
    temporary directory below `base`.
    """
    factory = resolve(backend) if isinstance(backend, str) else backend
    spec = backend if isinstance(backend, str) else _importable(backend)
    name = spec or str(getattr(backend, "__qualname__", type(backend).__qualname__))
    local = in_process or spec is None
    host: Host = LocalHost(factory) if local or spec is None else ProcessHost(spec)
    about = _open_once(name, host, base)
    if about["errors"]:
        raise AdapterError(
            f"{name} returned a {about['type']} that is not a backend: {about['errors'][0]}"
        )
    if about["strange_capabilities"]:
        raise AdapterError(
            f"`claims` of {name} must be a mapping, not {about['strange_capabilities']}"
        )
    family = {"disk": _capabilities.DISK, "nil": _capabilities.NIL}.get(
        about["family"], _capabilities.STORE
    )
    target = _target(name, about, family, overrides)
    declared = target.declared or about["family"] is not None
    return replace(target, spec=spec, factory=factory if local else None, declared=declared)


def _open_once(name: str, host: Host, base: str | None) -> Json:
    """Open the backend in an empty directory, return its description, and end the host.

    The store is a subdirectory, so that files which the backend puts beside it are removed too.
    """
    with tempfile.TemporaryDirectory(prefix="lychgate-", dir=base) as world:
        store = Path(world, "store")
        store.mkdir()
        try:
            kind = _result(name, host, {"do": "about"})
            options = OPTIONS["delivery" if kind["profile"] == "delivery" else "tasks"]
            _result(name, host, open_request(1, store, **options))
            about = _result(name, host, {"do": "describe", "store": 1})
            _result(name, host, {"do": "reset"})
        except (BackendDied, Inconclusive) as error:
            raise AdapterError(f"{name} cannot be opened: {error}") from error
        finally:
            host.end()
    return {**about, **kind}


def _result(name: str, host: Host, request: Json) -> Json:
    """Return the result of one of the first requests. Raise AdapterError for an error."""
    reply = host.ask(request, _OPEN_LIMIT_S)
    if "error" in reply:
        error = reply["error"]
        text = error["text"].splitlines()[0] if error["text"] else "no message"
        raise AdapterError(f"{name} cannot be opened: {error['type']}: {text}", error["trace"])
    return reply["ok"]


def _importable(factory: Factory) -> str | None:
    """Return `module:qualname` if importing that name gives this very object, or else None."""
    module, name = getattr(factory, "__module__", None), getattr(factory, "__qualname__", None)
    if not (isinstance(module, str) and isinstance(name, str)) or module == "__main__":
        return None
    spec = f"{module}:{name}"
    try:
        return spec if resolve(spec) is factory else None
    except AdapterError:
        return None
