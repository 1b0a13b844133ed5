"""The check that every link of a site has a target, and that nothing loads from the network.

Sphinx checks the links of Markdown, but not those in the HTML that we generate.
"""

from __future__ import annotations

import re
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote


class _PageLinks(HTMLParser):
    """The anchors of a page, its links, and the resources that it loads."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.resources: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Note the id of an element, and what it links to or loads."""
        values = dict(attrs)
        name = values.get("id")
        if name is not None:
            self.ids.add(name)

        target = values.get("href" if tag in ("a", "link") else "src")
        if target is None:
            return
        if tag == "a":
            self.links.append(target)
        else:
            self.resources.append(target)


def broken(directory: Path) -> list[str]:
    """Return a message for each link without a target, and for each resource from the network."""
    pages = {path.resolve(): _PageLinks(path) for path in sorted(directory.rglob("*.html"))}

    problems = []
    for path, page in pages.items():
        name = path.relative_to(directory.resolve())
        for target in [*page.links, *page.resources]:
            has_scheme = re.match(r"[a-z][a-z0-9+.-]*:", target)
            if has_scheme:
                if target in page.resources:
                    problems.append(f"{name}: {target} would be loaded from the network")
                continue

            # A local target is FILE?QUERY#FRAGMENT. Without a file, it means the page itself.
            where, _, fragment = target.partition("#")
            where = where.partition("?")[0]
            linked = (path.parent / unquote(where)).resolve() if where else path
            if not linked.is_file():
                problems.append(f"{name}: {target}: no such file")
            elif fragment and linked in pages and unquote(fragment) not in pages[linked].ids:
                problems.append(f"{name}: {target}: no such place on the page")
    return problems
