"""The configuration of Sphinx. `./dev site` runs it on the files that `sources` has written."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, ClassVar

from pygments import token
from pygments.lexer import RegexLexer
from pygments.lexers.special import TextLexer

from lychgate_tools.traces import frame

project = html_title = "lychgate"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
myst_heading_anchors = 4  # A heading gets the id that GitHub gives it, so one link serves both.
highlight_language = "none"
smartquotes = False  # They would turn the two hyphens of an option into a dash.

default_role = "code"
autoclass_content = "both"
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
python_maximum_signature_line_length = 80
toc_object_entries_show_parents = "hide"

# The steppers and the lessons also appear outside the site, and bring their own colours.
_LIGHT, _DARK = (
    dict(re.findall(r"--([\w-]+): ([^;]+);", rule))
    for rule in re.findall(r":root \{(.*?)\}", frame.style(), re.S)
)
html_theme = "furo"
html_theme_options = {"light_css_variables": _LIGHT, "dark_css_variables": _DARK}
html_css_files = ["widgets.css"]
html_search_scorer = str(Path(__file__).with_name("scorer.js"))
html_copy_source = html_show_copyright = False


class TlaLexer(RegexLexer):  # type: ignore[misc]  # Pygments has no type annotations.
    """A lexer for TLA+, which Pygments lacks."""

    tokens: ClassVar = {
        "root": [
            (r"\\\*.*|\(\*[\s\S]*?\*\)", token.Comment),
            (r'"[^"\n]*"', token.String),
            (r"^\w+(?=(\(.*?\))? *==)", token.Name.Function),
            (r"[A-Z]{2,}\b|\\[a-zA-Z]+", token.Keyword),
            (r"\w+|\s+|.", token.Text),
        ]
    }


def _choose_template(_app: Any, page: str, *_context: object) -> str | None:
    """Render the puzzle without the theme, so that teachers can project it or embed it."""
    return "save-a-file.html" if page == "save-a-file" else None


def setup(app: Any) -> None:
    """Tell Sphinx about our lexers, style sheet and templates."""
    app.add_lexer("tla", TlaLexer)
    for kind in ("names", "wal", "dead", "lock", "protocol"):  # Tests find their examples by these.
        app.add_lexer(kind, TextLexer)
    app.config.html_static_path = [str(app.srcdir / "static")]
    app.config.templates_path = [str(app.srcdir / "templates")]
    app.connect("html-page-context", _choose_template)
