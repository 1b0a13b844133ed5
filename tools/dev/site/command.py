"""`./dev site DIR` builds a site from README.md and docs/ in a directory.

The site consists of plain files, so it opens from the disk without a network or a server. The
package markdown-it-py parses the Markdown.

The exit code is 0 if every link of the site works, 1 if some do not, 2 if that package or the
checkout is missing, 3 if the directory cannot be written, and 4 for a wrong command line.
"""

from __future__ import annotations

import argparse
from importlib import import_module
from pathlib import Path

from dev.site.links import broken
from lychgate_tools.check.spec_dir import checkout
from lychgate_tools.ui import ExitCode, UserError, print_json

EXAMPLE = "./dev site site/"
_MARK = "lychgate-site.txt"
"""This file lists the files of a site. We overwrite only a directory that has it."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "directory",
        metavar="DIR",
        type=Path,
        help="build the site here, and create DIR if it is missing",
    )


def run(args: argparse.Namespace) -> int:
    root = checkout()
    if root is None:
        raise UserError(
            "the site needs the directory docs/. Run this command in a clone of the repository",
            ExitCode.INCONCLUSIVE,
        )
    try:
        build = import_module("dev.site.build")
    except ImportError as error:
        raise UserError(
            f"the site needs a Markdown parser ({error}). "
            "Start this command as `./dev site`, which installs it",
            ExitCode.INCONCLUSIVE,
        ) from error
    target: Path = args.directory
    files: dict[str, bytes] = build.site(root)
    try:
        _write(target, files)
    except OSError as error:
        raise UserError(
            f"cannot write {target}: {error.strerror}. Name another directory"
        ) from error
    problems = broken(target)
    pages = sum(name.endswith(".html") for name in files)
    if args.json:
        print_json({"directory": str(target), "pages": pages, "broken": problems})
    else:
        for problem in problems:
            print(problem)
        print(f"The site has {pages} pages (broken links: {len(problems)}).")
        print(f"Open {target / 'index.html'} in a browser.")
    return ExitCode.SHORT if problems else ExitCode.OK


def _write(target: Path, files: dict[str, bytes]) -> None:
    """Write the site, and delete those files of an older site that the new one does not have."""
    target.mkdir(parents=True, exist_ok=True)
    mark = target / _MARK
    if mark.is_file():
        for name in set(mark.read_text(encoding="utf-8").splitlines()) - set(files):
            (target / name).unlink(missing_ok=True)
    elif any(target.iterdir()):
        raise UserError(
            f"{target} contains files that do not belong to a site. Name an empty or new directory",
            ExitCode.USAGE,
        )
    for name, content in files.items():
        path = target / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    mark.write_text("\n".join(sorted(files)) + "\n", encoding="utf-8")
