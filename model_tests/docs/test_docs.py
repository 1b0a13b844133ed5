"""Keep the pages true: their examples run, their links work, and they name everything public.

The tests treat the code blocks of a page as follows:
* A `python` block runs as a program of its own. All blocks of a page share one directory.
* In a `console` block, each line that begins with `$` runs. The lines after it must appear in its
  output, in order. `...` matches any text, and a number matches any number.
* A block that the tests cannot run follows the comment `<!-- not run by the tests: why -->`. A
  single line that they cannot run ends with `# not run by the tests: why`.
"""

from __future__ import annotations

import ast
import io
import re
import shlex
import subprocess
import sys
import tokenize
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import lychgate
from lychgate import Disk, Queue, Registry, aio
from lychgate.backend import Backend
from tools.programs import PROGRAM_OF, PROGRAMS, executable, parse

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *sorted((ROOT / "docs").glob("*.md"))]
CHAPTERS = sorted((ROOT / "docs" / "how-it-works").glob("*.md"))  # Their blocks are excerpts.
# A newcomer reads these pages first. Only `./test --all` runs the blocks of the others.
FIRST = ("README", "quickstart", "first-counterexample")
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
NOT_RUN = re.compile(r"<!-- not run by the tests: [^>]{5,} -->\s*\Z")
NOT_RUN_LINE = re.compile(r"# not run by the tests: .{5,}")
EXIT = re.compile(r"# exit (\d)$")
DOCTOR_CODES = {0, 1, 2}  # The exit code of `doctor` depends on the machine's file system.


@dataclass(frozen=True)
class Block:
    """A fenced block of a page."""

    page: Path
    line: int
    kind: str
    text: str
    is_run: bool


def blocks(page: Path) -> list[Block]:
    text = page.read_text(encoding="utf-8")
    return [
        Block(
            page,
            text.count("\n", 0, match.start()) + 2,
            match.group(1),
            match.group(2),
            NOT_RUN.search(text[: match.start()]) is None,
        )
        for match in FENCE.finditer(text)
    ]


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


@pytest.mark.parametrize(
    "page",
    [page if page.stem in FIRST else pytest.param(page, marks=pytest.mark.slow) for page in PAGES],
    ids=lambda page: page.name,
)
def test_every_block_runs(page: Path, tmp_path: Path) -> None:
    """The examples in the pages work as shown (D2, D5, U1)."""
    for block in blocks(page):
        assert block.kind in KINDS, f"{page.name}:{block.line}: a block of kind {block.kind!r}"
        if not block.is_run:
            continue
        if block.kind == "python":
            _run_python(block, tmp_path)
        if block.kind == "console":
            for command, expected in commands(block):
                if not NOT_RUN_LINE.search(command):
                    _run_command(block, command, expected, tmp_path)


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
    codes = {int(said[1])} if said else DOCTOR_CODES if words[1] == "doctor" else {0}
    assert done.returncode in codes, f"{where}\n{done.stdout}"
    left = done.stdout.splitlines()
    for line in expected if said or done.returncode == 0 else []:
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
    """Every command must be documented."""
    shown = {shlex.split(command, comments=True)[1] for _, command in _shown_commands()}
    assert not set(PROGRAM_OF) - shown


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


def test_decisions_are_numbered_in_order() -> None:
    """A new decision goes at the end, with the next number."""
    numbers = [int(it) for it in re.findall(r"(?m)^## (\d+)\. ", _text("decisions.md"))]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(re.findall(r"(?m)^## ", _text("decisions.md"))) == len(numbers)


def test_public_names_are_in_the_guide() -> None:
    """The user's pages name everything that `lychgate` and `lychgate.aio` export (D2, D5)."""
    guide = "".join(map(_text, ("guide.md", "databases.md", "delivery-queue.md")))
    missing = [name for name in lychgate.__all__ if not re.search(rf"\b{name}\b", guide)]
    missing += [f"aio.{name}" for name in getattr(aio, "__all__", ()) if f"aio.{name}" not in guide]
    assert not missing


def test_facade_is_in_the_guide() -> None:
    """The guide's table has a row for every method of a backend (D2)."""
    guide = _text("guide.md")
    for name in (*vars(Backend), "tick", "sync", "stats", "close"):
        assert name.startswith("_") or f"| `{name}(" in guide, name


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
    """The operator's guide lists every counter under its real name, and no others (D33)."""
    table = _text("operator.md").partition("| counter |")[2].partition("\n\n")[0]
    rows = re.findall(r"(?m)^\| ((?:`\w+`(?:, )?)+) \|", table)
    names = [name for row in rows for name in re.findall(r"`(\w+)`", row)]
    assert len(names) == len(set(names)), "a counter stands twice"
    assert set(names) == _counters()


def test_counters_have_their_documented_names(tmp_path: Path) -> None:
    """The table contains the counters that a real queue reports when its store fails (D33)."""
    documented = set(re.findall(r"`(\w+)`", _text("operator.md")))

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


def _spec_names() -> set[str]:
    """Return the names of the specification's modules, models, definitions and constants."""
    known: set[str] = set()
    for path in (ROOT / "spec").rglob("*"):
        if path.suffix in (".tla", ".cfg"):
            known.add(path.stem)
        if path.name == "manifest.toml":
            known.update(re.findall(r'(?m)^name = "(\w+)"', path.read_text(encoding="utf-8")))
        if path.suffix == ".tla":
            known.update(re.findall(r"\b[A-Z]\w*", path.read_text(encoding="utf-8")))
    return known


def test_names_of_the_spec_exist() -> None:
    """Every model, module and property that the pages name exists in the specification (D20)."""
    named = {
        name
        for page in ("decisions.md", "guide.md")
        for name in re.findall(
            r"`((?:DeadTasks|Lock|Wal|Queue|Backend|Journal|Store)[A-Z]\w*)`", _text(page)
        )
    }
    named |= set(re.findall(r"`([A-Z]\w*[a-z]\w*)`", FENCE.sub("", _text("spec-tour.md"))))
    missing = named - _spec_names() - set(lychgate.__all__)
    assert not missing


def test_every_module_is_in_the_tour() -> None:
    """The tour links to every module of the specification (D20)."""
    tour = _text("spec-tour.md")
    missing = {path.name for path in (ROOT / "spec").rglob("*.tla") if f"/{path.name})" not in tour}
    assert not missing


KINDS = frozenset({"python", "console", "ini", "tla", "protocol", "wal", "dead", "names", "lock"})


# --- Words ---------------------------------------------------------------------------------------

BETTER_WORDS = {
    r"counter[- ]examples?": "counterexample",
    r"cure[sd]?": "suggested fix",
    r"staging": "temporary file",
    r"(clean|dirty|unfinished) marks?": "dirty flag",
    r"planted": "deliberate",
    r"owe[sd]?|owing|hungry|weigh(s|ed)?|calm": "the plain name of what happens",
    r"dear(er|est)?": "slow, or slower",
    r"bear(s|able)?": "tolerate",
    r"whoever": "the name of the actor",
    r"who (of|has not)": "which of, or the name of the actor",
    r"[a-z]{3,}\(s\)": "the singular or the plural, depending on the number",
    r"mend(ed|s)?": "repair",
    r"bur(y|ied)|undead|brought back": "dead-letter, or retry",
    r"troupe|nursery|shelf|lab": "group, server, or simulator",
    r"keeps? (its|the|every|their) promises?": "the name of the guarantee",
}
"""These patterns are wrong in every sentence of ours. Each has the words to write instead.

Words such as "fault", "claim" and "behind" are sometimes right, so only a reader can judge them.
"""
BETTER_WORDS_IN_PAGES = {r"fibers?": "thread", r"held to": "checked against"}
"""Code may use these, because `fiber` is a name there, and a lock may be held to the end."""
CODE_BLOCK = re.compile(r"(?ms)^```.*?^```$|^    [^\n]*$")
CODE_SPAN_OR_LINK = re.compile(r"`[^`\n]*`|\]\([^)]*\)")
TLA_COMMENT = re.compile(r"(?s)\\\*[^\n]*|\(\*.*?\*\)")
FOLDERS = ("docs", "spec", "reference", "conformance", "tools", "model_tests")


def _prose(path: Path) -> Iterator[tuple[int, str]]:
    """Yield each piece of English in a file, with the number of its first line."""
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".py":
        yield from _prose_of_python(text)
    elif path.suffix in (".tla", ".cfg"):
        for comment in TLA_COMMENT.finditer(text):
            yield text.count("\n", 0, comment.start()) + 1, comment[0]
    elif path.suffix == ".md":
        yield 1, CODE_BLOCK.sub(lambda block: "\n" * block[0].count("\n"), text)
    else:
        yield 1, text


def _prose_of_python(source: str) -> Iterator[tuple[int, str]]:
    """Yield the comments, the names of tests, and the strings that have more than one word."""
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        if token.type == tokenize.COMMENT:
            yield token.start[0], token.string
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            yield node.lineno, node.name.replace("_", " ")
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and " " in node.value:
            yield node.lineno, node.value


def _wrong_words(path: Path) -> list[str]:
    """Return a line of advice for each wrong word. Names in backticks may be any word."""
    table = BETTER_WORDS | (BETTER_WORDS_IN_PAGES if path.suffix == ".md" else {})
    any_wrong_word = re.compile(rf"(?i)\b(?:{'|'.join(table)})(?!\w)")
    advice = []
    for first_line, text in _prose(path):
        prose = CODE_SPAN_OR_LINK.sub("", text)
        for found in any_wrong_word.finditer(prose):
            line = first_line + prose.count("\n", 0, found.start())
            better = next(table[it] for it in table if re.fullmatch(it, found[0], re.IGNORECASE))
            advice.append(f'{path}:{line}: replace "{found[0]}" with: {better}')
    return advice


@pytest.mark.parametrize("place", ["README.md", "CONTRIBUTING.md", *FOLDERS])
def test_sentences_use_standard_terms(place: str) -> None:
    """Pages, messages, comments and tests are for readers who do not know this project."""
    paths = sorted((ROOT / place).rglob("*")) if place in FOLDERS else [ROOT / place]
    advice = [
        line
        for path in paths
        if path.suffix in (".md", ".py", ".tla", ".cfg", ".toml", ".txt")
        and not path.is_symlink()
        and not path.samefile(__file__)  # This file has to spell the wrong words.
        for line in _wrong_words(path)
    ]
    assert not advice, "\n" + "\n".join(advice)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("page.md", "```python\nstaging = 1\n```\nThe `staging` of 2 file(s) is secure."),
        ("comment.py", "staging = 1\n\n\nsecure = 2  # This is dearer."),
        ("docstring.py", '"""This is secure.\n\n\nThis is a Counter-example."""'),
        ("message.py", 'kind = "staging"\n\n\nprint(f"the cure is {kind}")'),
        ("name.py", "\n\n\ndef test_the_store_bears_it() -> None: ..."),
        ("Line.tla", "VARIABLE staging\n\n\nA == 1 \\* This is the staging file."),
        ("Block.tla", "VARIABLE staging\n\n(* This is\nthe staging file. *)"),
    ],
)
def test_a_wrong_word_is_found_only_in_prose(name: str, text: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(text, encoding="utf-8")
    [advice] = _wrong_words(tmp_path / name)
    assert f"{name}:4: replace" in advice
