"""Keep the pages true: their examples run, their links work, and they name everything public.

The tests treat the code blocks of a page as follows:
* A `python` block runs as a program of its own. The blocks of one test share a directory.
* A block that follows the words "Save this as `NAME`:" becomes a file of that directory, and a
  `diff` block edits the one file there that has its old lines. A line `...` divides its hunks.
* In a `console` block, each line that begins with `$` runs. The lines after it must appear in its
  output, in order. `...` matches any text, and a number matches any number.
* A block that the tests cannot run follows the comment `<!-- not run by the tests: why -->`. A
  single line that they cannot run ends with `# not run by the tests: why`.
"""

from __future__ import annotations

import ast
import inspect
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from lychgate import Disk, Queue, Registry
from lychgate.backend import Backend
from lychgate_conformance import Options, Target, run
from lychgate_conformance.report.text import as_text
from lychgate_core.dead_letters import DeadLetters
from lychgate_tools.sql_server import PostgresServer
from model_tests.harness.needs import needs_injector, needs_strace
from model_tests.harness.paths import ROOT
from model_tests.harness.programs import PROGRAMS, executable, parse

PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", ROOT / "docs/README.md"]
PAGES += sorted(ROOT.glob("docs/*/*.md"))
CHAPTERS = sorted(ROOT.glob("docs/explanation/how-it-works/*.md"))  # Their blocks are excerpts.
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
NOT_RUN = re.compile(r"<!-- not run by the tests: [^>]{5,} -->\s*\Z")
NOT_RUN_LINE = re.compile(r"# not run by the tests: .{5,}")
SAVE_AS = re.compile(r"Save this as `([\w.]+)`:\s*\Z")
BETWEEN_HUNKS = re.compile(r"^ \.\.\.\n", re.MULTILINE)
EXIT = re.compile(r"# exit (\d)$")


@dataclass(frozen=True)
class Block:
    """A fenced block of a page."""

    page: Path
    line: int
    kind: str
    text: str
    is_run: bool
    file_name: str | None
    """The name under which the reader is told to save the block."""


def blocks(page: Path) -> list[Block]:
    text = page.read_text(encoding="utf-8")
    found: list[Block] = []
    for match in FENCE.finditer(text):
        before = text[: match.start()]
        save_as = SAVE_AS.search(before)
        block = Block(
            page,
            line=before.count("\n") + 2,
            kind=match[1],
            text=match[2],
            is_run=NOT_RUN.search(before) is None,
            file_name=save_as[1] if save_as else None,
        )
        found.append(block)
    return found


def commands(block: Block) -> list[tuple[str, list[str]]]:
    """Return the `$` lines of a console block, each with the lines of output under it."""
    found: list[tuple[str, list[str]]] = []
    for line in block.text.splitlines():
        if line.startswith("$ "):
            found.append((line[2:], []))
        else:
            assert found, f"{block.page.name}:{block.line}: output before the first command"
            found[-1][1].append(line)
    return found


# --- Running the blocks --------------------------------------------------------------------------


def _examples() -> Iterator[object]:
    """Yield each list of blocks that one test runs, with its marks.

    A newcomer reads the README and runs a queue first, so only the other pages count as slow.
    The examples of the README are independent, so a system skips only those that it cannot run.
    """
    readme, *other_pages = PAGES
    for block in blocks(readme):
        marks = [needs_injector] if "$ lychgate conform" in block.text else []
        name = f"{readme.name}:{block.line}"
        if "$ lychgate crash" in block.text:
            name = "front-page-crash"  # CI repeats the tests named README without strace.
            marks.append(needs_strace)
        yield pytest.param([block], marks=marks, id=name)
    for page in other_pages:
        if page.name == "first-queue.md":  # Its stores stay, and a reader may go through it again.
            yield pytest.param(blocks(page) * 2, id=page.name)
        else:
            yield pytest.param(blocks(page), marks=pytest.mark.slow, id=page.name)


@pytest.fixture
def database(example: list[Block], monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Start PostgreSQL if the example uses it from Ruby, and name it in DATABASE_URL."""
    if not any('require "pg"' in block.text for block in example):
        yield
        return

    if shutil.which("ruby") is None:
        pytest.skip("Ruby is not installed")
    if _run(["ruby", "-e", "require 'pg'"], ROOT).returncode != 0:
        pytest.skip("the Ruby gem pg is not installed")
    why_missing = PostgresServer.missing()
    if why_missing is not None:
        pytest.skip(why_missing)

    with PostgresServer() as server:
        monkeypatch.setenv("DATABASE_URL", server.plain_url)
        yield


@pytest.fixture
def own_tmpdir(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the commands a TMPDIR of this test, since `lychgate crash` leaves its evidence there."""
    monkeypatch.setenv("TMPDIR", str(tmp_path_factory.mktemp("tmp")))


@pytest.mark.usefixtures("database", "own_tmpdir")
@pytest.mark.parametrize("example", list(_examples()))
def test_every_block_runs(example: list[Block], tmp_path: Path) -> None:
    """The examples in the pages work as shown (D2, D5, U1)."""
    files = _starting_files(example[0].page, tmp_path) if example else set()
    for block in example:
        assert block.kind in KINDS, f"line {block.line} begins a block of an unknown kind"
        if not block.is_run:
            continue
        _edit_files(block, files, tmp_path)
        if block.kind == "python":
            _run_python(block, tmp_path)
        if block.kind == "console":
            for command, expected in commands(block):
                if not NOT_RUN_LINE.search(command):
                    _run_command(block, command, expected, tmp_path)


def _starting_files(page: Path, directory: Path) -> set[Path]:
    """Provide the files with which a page begins, and return those that it may edit."""
    if page.name == "quickstart.md":
        shutil.copytree(ROOT / "spec", directory / "spec")
        return {directory / "spec" / "DeadLetter.tla"}
    if page.name == "five-protocols.md":
        return {_final_store("file-store.md", directory)}
    if page.name == "own-design.md":
        shutil.copy(ROOT / "spec" / "FileSystem.tla", directory)
    return set()


def _edit_files(block: Block, files: set[Path], directory: Path) -> None:
    """Save or apply a block if the page tells the reader to. A new file joins `files`."""
    if block.file_name is not None:
        saved_file = directory / block.file_name
        saved_file.write_text(block.text, encoding="utf-8")
        files.add(saved_file)
    if block.kind == "diff":
        for hunk in BETWEEN_HUNKS.split(block.text):
            _apply_hunk(block, hunk, files)


def _apply_hunk(block: Block, hunk: str, files: set[Path]) -> None:
    old = ""
    new = ""
    for line in hunk.splitlines(keepends=True):
        if not line.startswith("+"):
            old += line[1:]
        if not line.startswith("-"):
            new += line[1:]

    fitting = [file for file in files if file.read_text(encoding="utf-8").count(old) == 1]
    assert len(fitting) == 1, f"line {block.line}: the diff fits {len(fitting)} files"
    [file] = fitting
    text = file.read_text(encoding="utf-8")
    file.write_text(text.replace(old, new), encoding="utf-8")


def _final_store(tutorial: str, directory: Path) -> Path:
    """Make the edits of a tutorial without running its commands, and return its one file."""
    page = ROOT / "docs" / "tutorials" / tutorial
    files = _starting_files(page, directory)
    for block in blocks(page):
        if block.is_run:
            _edit_files(block, files, directory)
    [store] = files
    return store


def _run_python(block: Block, directory: Path) -> None:
    script = directory / f"block-{block.line}.py"
    script.write_text("\n" * (block.line - 1) + block.text, encoding="utf-8")
    done = _run([sys.executable, "-X", "dev", "-W", "error", str(script)], directory)
    assert done.returncode == 0, f"{block.page.name}:{block.line}\n{done.stdout}"


def _run_command(block: Block, command: str, expected: list[str], directory: Path) -> None:
    words = shlex.split(command, comments=True)
    where = f"{block.page.name}:{block.line}: {command}"
    assert words[0] in PROGRAMS, f"{where}: not a command that a test may run"
    done = _run(executable(words), directory)
    said = EXIT.search(command)  # A comment such as "# exit 1" says that the command fails.
    assert done.returncode == (int(said[1]) if said else 0), f"{where}\n{done.stdout}"
    left = done.stdout.splitlines()
    for line in expected:
        pattern = _pattern(line)
        while left and not pattern.fullmatch(left[0].rstrip()):
            left.pop(0)
        assert left, f"{where}: no such line (from there on): {line}\n{done.stdout}"
        left.pop(0)


def _pattern(line: str) -> re.Pattern[str]:
    """Return the pattern that a real line of output must match for this shown line."""
    text = re.escape(re.sub(r"\s+", " ", line.strip()))
    text = text.replace(re.escape("..."), ".*").replace(r"\ ", r"\s+")
    return re.compile(r"\s*" + re.sub(r"\d[\d,]*(\\\.\d+)?", r"[\\d,.]+", text))


def _run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        cwd=directory,
        env={**os.environ, "COLUMNS": "100"},  # The pages show output that wraps at this width.
        text=True,
        timeout=120,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


def test_shown_output_is_matched_loosely_in_numbers_only() -> None:
    """The comparison of shown and real output notices a word that differs."""
    assert _pattern("ok   fsync takes 158 µs (median of 7)").fullmatch(
        "ok fsync takes 4,211.5 µs (median of 9)"
    )
    assert _pattern("conform ... cases").fullmatch("conform 117 cases")
    assert not _pattern("ok fsync takes 158 µs").fullmatch("ok fsync took 158 µs")


# --- Commands ------------------------------------------------------------------------------------


def _shown_commands() -> list[tuple[str, str]]:
    """Return each command line of ours in a console block or a code span, with its page."""
    found: list[tuple[str, str]] = []
    for page in PAGES + CHAPTERS:
        for block in blocks(page):
            if block.kind == "console":
                found += [(page.name, command) for command, _ in commands(block)]
        prose = FENCE.sub("", page.read_text(encoding="utf-8"))
        found += [
            (page.name, span) for span in re.findall(r"`((?:lychgate|\./dev) [a-z][^`]*)`", prose)
        ]
    return [(page, text) for page, text in found if text.split()[0] in PROGRAMS]


@pytest.mark.parametrize(("page", "command"), _shown_commands())
def test_every_shown_command_line_is_valid(page: str, command: str) -> None:
    """Every subcommand and option that a page shows exists."""
    words = shlex.split(command.partition(" -- ")[0], comments=True)
    if words[1:] in (["--help"], ["--version"]):
        return
    assert words[1] in PROGRAMS[words[0]].commands, f"{page}: there is no such command"
    if len(words) == 2:
        return  # The prose only names the command.
    try:
        parse(words)
    except SystemExit as ended:  # The option --help exits.
        assert ended.code == 0


def test_every_command_is_in_the_pages() -> None:
    """Every installed command is documented. `./dev --help` lists the maintainers' tools."""
    shown = {shlex.split(command, comments=True)[1] for _, command in _shown_commands()}
    assert not set(PROGRAMS["lychgate"].commands) - shown


# --- Links and names -----------------------------------------------------------------------------


def _anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the headings of a page."""
    prose = FENCE.sub("", page.read_text(encoding="utf-8"))
    headings = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
    return {
        re.sub(r"[^\w\- ]", "", heading.replace("`", "")).strip().lower().replace(" ", "-")
        for heading in headings
    }


@pytest.mark.parametrize("page", PAGES + CHAPTERS, ids=lambda page: page.name)
def test_links_lead_somewhere(page: Path) -> None:
    """Every relative link names a file of the repository, and its anchor names a heading."""
    prose = FENCE.sub("", page.read_text(encoding="utf-8"))
    for target in re.findall(r"\]\(([^)\s]+)\)", prose):
        if re.match(r"[a-z]+:", target):
            continue
        path, _, anchor = target.partition("#")
        linked = (page.parent / path).resolve() if path else page
        assert linked.exists(), f"{page.name}: {target}"
        if linked.suffix != ".md" and re.fullmatch(r"L\d+", anchor):
            continue  # The anchor is a line of a source file.
        assert not anchor or anchor in _anchors(linked), f"{page.name}: {target}"


def _text(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def test_the_guide_for_authors_quotes_the_contract() -> None:
    assert inspect.getsource(Backend).removeprefix("@runtime_checkable\n") in _text(
        "reference/contract.md"
    )


def test_the_readme_quotes_one_protocol_from_the_specification_and_the_code() -> None:
    readme = blocks(ROOT / "README.md")
    [tla] = [block for block in readme if block.kind == "tla"]
    [python] = [block for block in readme if block.kind == "python" and not block.is_run]
    assert f"\n{tla.text}" in (ROOT / "spec" / "DeadLetter.tla").read_text(encoding="utf-8")

    lines = [line.strip() for line in inspect.getsource(DeadLetters).splitlines()]
    statements = "\n".join(line for line in lines if not line.startswith("#"))
    assert f"\n{python.text}" in statements

    assert re.findall(r'"(\w+)"', tla.text) == ["Copy", *re.findall(r"# (\w+)", python.text)]


def _behaviour(module: Path) -> str:
    """Return the code of a module without its imports, annotations, docstrings and comments."""
    tree = ast.parse(module.read_text(encoding="utf-8"))
    tree.body = [node for node in tree.body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and ast.get_docstring(node):
            del node.body[0]
        if isinstance(node, ast.FunctionDef):
            node.returns = None
        if isinstance(node, ast.arg):
            node.annotation = None
    return ast.unparse(tree)


def test_the_tutorial_on_the_five_protocols_builds_the_example(tmp_path: Path) -> None:
    built = _final_store("five-protocols.md", tmp_path)
    assert _behaviour(built) == _behaviour(ROOT / "conformance/examples/five_protocols.py")


@pytest.mark.slow
@pytest.mark.weekly
@needs_injector
@needs_strace
def test_the_finished_store_of_that_tutorial_passes_a_whole_run() -> None:
    report = run(Target("examples.five_protocols:Store"), Options())
    assert report.exit_code == 0, as_text(report)


def test_the_tutorial_on_the_five_protocols_quotes_the_specification_and_the_code() -> None:
    specification = (ROOT / "spec" / "DeadLetter.tla").read_text(encoding="utf-8")
    paragraphs = re.findall(r"(?m)^In lychgate, .*", _text("tutorials/five-protocols.md"))
    assert len(paragraphs) == 5
    for paragraph in paragraphs:
        steps = re.findall(r"`([A-Z]\w+)`", paragraph)
        assert steps and all(f"\n{step}(p) " in specification for step in steps), paragraph

        [(line, path)] = re.findall(r"line `([^`]+)` in \[[^]]+\]\(([^)]+)\)", paragraph)
        assert line in _text(f"tutorials/{path}")


def _counters() -> set[str]:
    """Return the name of every value in `stats()`, as found in the engine's source."""
    engine = ROOT / "reference" / "lychgate"
    found: set[str] = set()
    for path in engine.rglob("*.py"):
        text = path.read_text(encoding="utf-8")
        for arguments in re.findall(r'\b(?:count|report)\(\s*("\w+"(?: if \w+ else "\w+")?)', text):
            found |= set(re.findall(r'"(\w+)"', arguments))
        for stats in re.findall(r"def (?:stats|snapshot|counts)\(.*?(?=\n    \S|\Z)", text, re.S):
            found |= set(re.findall(r'"([a-z]+(?:_[a-z]+)*)"(?=:|\])', stats))
    return found | {"items"}


def test_the_table_of_counters_is_complete() -> None:
    """The page for operators lists every counter under its real name, and no others (D33)."""
    table = _text("how-to/operator.md").partition("| counter |")[2].partition("\n\n")[0]
    rows = re.findall(r"(?m)^\| ((?:`\w+`(?:, )?)+) \|", table)
    names = [name for row in rows for name in re.findall(r"`(\w+)`", row)]
    assert len(names) == len(set(names)), "a counter stands twice"
    assert set(names) == _counters()


def test_counters_have_their_documented_names(tmp_path: Path) -> None:
    """The table contains the counters that a real queue reports when its store fails (D33)."""
    documented = set(re.findall(r"`(\w+)`", _text("how-to/operator.md")))

    class Failing(Disk):
        def remove_task(self, task_id: str) -> None:
            if errors:
                raise errors.pop()
            super().remove_task(task_id)

    registry, errors = Registry(), [OSError(5, "input/output error")]

    @registry.task(name="send", max_retries=0)
    def send() -> None:
        raise ValueError

    store = Failing(tmp_path)
    with Queue(store, registry=registry) as queue:
        store.add_task([7])
        queue.enqueue(send)
        queue.run(until_idle=True)
        counted = set(queue.stats())
    assert {"queue_failed", "queue_store_errors"} <= counted <= documented


KINDS = frozenset(
    {
        "python",
        "ruby",
        "diff",
        "console",
        "text",
        "ini",
        "yaml",
        "tla",
        "protocol",
        "wal",
        "dead",
        "names",
        "lock",
    }
)
