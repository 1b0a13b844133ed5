"""The files of one step as an SVG picture, and the same in words.

Each file is a card. Its upper half shows the page cache, and its lower half shows the disk. One
content of a file is a tray that holds a box for each piece. SVG does not wrap text, so this module
lays everything out itself. Text that needs measuring has a fixed-width font for that reason.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from lychgate_tools.traces import frame
from lychgate_tools.traces.trace import Content, File, Piece, Survivor

STYLE = Path(__file__).with_name("figure.css").read_text(encoding="utf-8")

_WIDTH = 350
_MARGIN = 10
_LABEL_WIDTH = 86
_LETTER = 7.3
"""The width of one letter in the fixed-width font, in pixels like all lengths here."""
_BOX_HEIGHT = 20
_GAP = 3
_LETTERS_MAX = 26
_BOX_WIDTH_MIN = 22
_SIGN_WIDTH = 14  # This is enough for a cross, or for the word "or".
_TRAY_HEIGHT = _BOX_HEIGHT + 2 * _GAP
_ROW_PADDING = 6
_LABEL_LETTERS = 12

# SVG places text by its baseline, which lies this far below the top of its shape.
_HEADING_BASELINE = 19
_LABEL_BASELINE = 17
_BOX_BASELINE = 14
_HEADING_LINE_HEIGHT = 16
_LABEL_LINE_HEIGHT = 14


class _Shape(NamedTuple):
    """A part of the picture whose top left corner is the origin."""

    width: int
    height: int
    svg: str


def figure(files: Iterable[File], standalone: bool = False) -> str:
    """Return a picture of the files that matter, or nothing if there are none.

    A standalone picture brings its own style and background, so that it can be saved as a file.
    """
    shown = [file for file in files if file.matters]
    if not shown:
        return ""
    cards = _flow([_card(file) for file in shown], _WIDTH, gap=8)

    # One more pixel on each side keeps the outlines of the cards from being cut off.
    width = _WIDTH + 2
    height = cards.height + 2
    size = f'viewBox="-1 -1 {width} {height}" width="{width}" height="{height}"'

    namespace = style = ""
    if standalone:
        namespace = ' xmlns="http://www.w3.org/2000/svg"'
        style = f"<style>{_own_style()}</style>"
    label = f'role="img" aria-label="{frame.text(describe(shown))}"'
    return f'<svg{namespace} class="files" {size} {label}>{style}{cards.svg}</svg>'


def describe(files: Iterable[File]) -> str:
    """Say in sentences what the picture of these files shows."""
    sentences = []
    for file in files:
        if not file.matters:
            continue
        sentences.append(f"{file.name_and_note} in the cache: {in_words(file.cache)}.")
        if file.disk:
            after_crash = "; or ".join(_survivor_in_words(survivor) for survivor in file.disk)
            if file.is_sample:
                after_crash += "; or others"
            sentences.append(f"{disk_label(file).capitalize()}: {after_crash}.")
    return " ".join(sentences)


def in_words(content: Content) -> str:
    """Return a content as a phrase, such as "a, torn b"."""
    if content is None:
        return "no file"
    return ", ".join(_piece_in_words(piece) for piece in content) or "empty"


def boxed(content: Content) -> str:
    """Return the content of a file for a terminal, such as "[a, torn b]"."""
    return f"[{in_words(content)}]"


def _survivor_in_words(survivor: Survivor) -> str:
    return in_words(survivor.content) + (" (breaks a guarantee)" if survivor.is_bad else "")


def disk_label(file: File) -> str:
    """Return the caption of a file's post-crash contents, of which a durable file has only one."""
    return "on the disk" if len(file.disk) == 1 else "a power cut may leave"


def _piece_in_words(piece: Piece) -> str:
    is_broken = piece.kind in ("torn", "damaged")
    return f"{piece.kind} {piece.text}".strip() if is_broken else piece.text


def _card(file: File) -> _Shape:
    """Draw one file: its name, its content in the page cache, and what a power cut may leave."""
    heading = _heading(file)
    cache = _row("in the cache", [Survivor(file.cache)])
    height = heading.height + cache.height
    parts = [heading.svg, _moved(cache, 0, heading.height)]

    if file.disk:
        disk = _row(disk_label(file), file.disk, file.is_sample)
        if file.has_bad_survivor:
            tone = "unsafe"
        elif len(file.disk) == 1:
            tone = "durable"
        else:
            tone = "unsure"
        # The row's background is a rectangle whose lower corners are as round as the card's.
        outline = f"M0 {height}h{_WIDTH}v{disk.height - 6}q0 6-6 6H6q-6 0-6-6z"
        parts += [f'<path class="{tone}" d="{outline}"/>', _moved(disk, 0, height)]
        height += disk.height

    box = f'width="{_WIDTH}" height="{height}" rx="6"'
    svg = f'<rect class="card" {box}/>{"".join(parts)}<rect class="edge" {box}/>'
    return _Shape(_WIDTH, height, svg)


def _heading(file: File) -> _Shape:
    """Draw the name of a file, with its note on the same line if both fit."""
    letters_per_line = int((_WIDTH - 2 * _MARGIN) / _LETTER)
    lines = [("name", line) for line in textwrap.wrap(file.name, letters_per_line)]

    svg = ""
    if len(f"{file.name}  {file.note}") > letters_per_line:
        lines += [("remark", line) for line in textwrap.wrap(file.note, letters_per_line)]
    elif file.note:  # The class `end` aligns it to the right.
        svg = _text("remark end", _WIDTH - _MARGIN, _HEADING_BASELINE, file.note)

    for index, (css_class, line) in enumerate(lines):
        svg += _text(css_class, _MARGIN, _HEADING_BASELINE + _HEADING_LINE_HEIGHT * index, line)
    padding = 5
    return _Shape(_WIDTH, padding + _HEADING_LINE_HEIGHT * len(lines), svg)


def _row(label: str, survivors: Sequence[Survivor], has_more: bool = False) -> _Shape:
    """Draw a label on the left, and a file's possible contents on the right, joined by "or"."""
    room = _WIDTH - 2 * _MARGIN - _LABEL_WIDTH
    separator = _Shape(_SIGN_WIDTH, _BOX_HEIGHT, _text("label", 0, _LABEL_BASELINE, "or"))
    shapes: list[_Shape] = []
    for survivor in survivors:
        if shapes:
            shapes.append(separator)
        shapes.append(_tray(survivor, room))
    if has_more:
        others = _text("label", 0, _LABEL_BASELINE, "or others")
        shapes.append(_Shape(width=56, height=_TRAY_HEIGHT, svg=others))
    trays = _flow(shapes, room, gap=5)

    lines = textwrap.wrap(label, _LABEL_LETTERS)
    baseline = _LABEL_BASELINE
    if len(lines) == 1:  # A single line is level with the text of the contents.
        baseline += _ROW_PADDING
    svg = ""
    for index, line in enumerate(lines):
        svg += _text("label", _MARGIN, baseline + _LABEL_LINE_HEIGHT * index, line)

    svg += _moved(trays, _MARGIN + _LABEL_WIDTH, _ROW_PADDING)
    return _Shape(_WIDTH, trays.height + 2 * _ROW_PADDING, svg)


def _tray(survivor: Survivor, room: int) -> _Shape:
    """Draw one content of a file. A bad one gets a sign, because colour alone is not enough."""
    if survivor.content:
        boxes = [_box(piece.kind, _piece_in_words(piece)) for piece in survivor.content]
    else:  # The file is empty, or does not exist.
        boxes = [_box("nothing", in_words(survivor.content))]

    css_class = "tray absent" if survivor.content is None else "tray"
    if survivor.is_bad:
        css_class += " lost"
        cross = '<path class="cross" d="M2 6l8 8m0-8l-8 8"/>'
        boxes.append(_Shape(_SIGN_WIDTH, _BOX_HEIGHT, cross))

    inner = _flow(boxes, room - 2 * _GAP, _GAP)
    width = inner.width + 2 * _GAP
    height = inner.height + 2 * _GAP
    outline = f'<rect class="{css_class}" width="{width}" height="{height}" rx="5"/>'
    return _Shape(width, height, outline + _moved(inner, _GAP, _GAP))


def _box(kind: str, text: str) -> _Shape:
    """Draw one piece of a file as a labelled box. A torn write gets a jagged edge."""
    if len(text) > _LETTERS_MAX:
        text = f"{text[: _LETTERS_MAX - 1]}…"
    width = max(_BOX_WIDTH_MIN, round(len(text) * _LETTER) + _MARGIN)
    middle = width // 2
    if kind == "nothing":  # Words such as "empty" stand without a box.
        return _Shape(width, _BOX_HEIGHT, _text("piece nothing", middle, _BOX_BASELINE, text))

    label = _text("piece", middle, _BOX_BASELINE, text)
    if kind == "torn":  # The teeth of the right edge stick out by 4 pixels.
        outline = f'<path class="torn" d="M0 0h{width}l4 4-4 4 4 4-4 4 4 4H0z"/>'
        return _Shape(width + 4, _BOX_HEIGHT, outline + label)

    radius = _BOX_HEIGHT // 2 if kind == "flag" else 3
    outline = f'<rect class="{kind}" width="{width}" height="{_BOX_HEIGHT}" rx="{radius}"/>'
    return _Shape(width, _BOX_HEIGHT, outline + label)


def _flow(shapes: Sequence[_Shape], room: int, gap: int) -> _Shape:
    """Put shapes side by side, and begin a new line where the next one does not fit."""
    x = y = 0  # The next shape goes here.
    width = height = 0  # This is the size of all shapes so far.
    svg = ""
    for shape in shapes:
        if x and x + shape.width > room:
            x, y = 0, height + gap
        svg += _moved(shape, x, y)
        width = max(width, x + shape.width)
        height = max(height, y + shape.height)
        x += shape.width + gap
    return _Shape(width, height, svg)


def _moved(shape: _Shape, x: int, y: int) -> str:
    return f'<g transform="translate({x} {y})">{shape.svg}</g>' if x or y else shape.svg


def _text(kind: str, x: int, y: int, text: str) -> str:
    return f'<text class="{kind}" x="{x}" y="{y}">{frame.text(text)}</text>'


def _own_style() -> str:
    """Return the style of a picture, with those colours of the pages that it uses."""

    def if_used(declaration: re.Match[str]) -> str:
        variable = declaration[1]
        return declaration.group() if f"var({variable})" in STYLE else ""

    # The shared style sheet declares all its colours before its first rule, which is `* { … }`.
    all_colours, _, _ = frame.style().partition("* {")
    colours = re.sub(r"(--[\w-]+):[^;]*;", if_used, all_colours)

    # Remove the comments and what only a surrounding page needs, and then needless white space.
    style = re.sub(r"/\*.*?\*/|color-scheme: light dark;|\.files ", "", colours + STYLE, flags=re.S)
    return re.sub(r"\s*([{};:,])\s*", r"\1", style).strip()
