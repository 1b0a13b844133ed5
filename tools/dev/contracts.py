"""`./dev contracts` lets CrossHair confirm the contracts of our pure functions.

A contract is a `post:` line in a docstring, in one of our packages or, in a checkout, in a file
`model_tests/<area>/contracts_*.py`. CrossHair silently skips a function that it cannot reach, so we
give it one function at a time and ask it to report every result. These are the verdicts:

    confirmed    CrossHair has explored every path, and the contract holds on each
    unconfirmed  it has found no counterexample, but could not explore every path
    refuted      it has found a counterexample
    unreached    no input met the preconditions, or CrossHair itself failed on it

Every verdict except "confirmed" gives exit code 1. A contract that CrossHair cannot confirm belongs
in a Hypothesis property. CrossHair checks nothing inside `async def`, so a contract there counts as
unreached. All limits count processor time, so that a busy machine gives the same verdicts.
"""

from __future__ import annotations

import argparse
import ast
import importlib.util
import math
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from lychgate_tools.check.spec_dir import checkout
from lychgate_tools.options import duration
from lychgate_tools.ui import (
    ExitCode,
    Progress,
    UserError,
    colour,
    counted,
    named,
    print_json,
    table,
)

EXAMPLE = "./dev contracts lychgate.queue.policy.backoff"
PACKAGES = ("lychgate", "lychgate_conformance", "lychgate_tools")
_CONTRACT = re.compile(r"^\s*post(?:\[[^\]]*\])?:", re.M)
_JOBS = 2
_CONDITIONS_MAX = 10

# CrossHair checks its time limit only between paths, so the kernel must end a solver that hangs.
_LAUNCHER = """
import resource, sys
from crosshair.main import main
seconds = int(sys.argv[1])
resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))
main(sys.argv[2:])
"""
_START_S = 60


@dataclass(frozen=True)
class Contract:
    name: str  # The name is module.function or module.Class.method.
    asynchronous: bool


@dataclass(frozen=True)
class ContractResult:
    target: Contract
    verdict: str
    detail: str = ""

    @property
    def bad(self) -> bool:
        return self.verdict != "confirmed"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "functions",
        nargs="*",
        metavar="FUNCTION",
        help="check only the contracts of these functions",
    )
    parser.add_argument(
        "--per-condition",
        type=duration,
        default=60.0,
        metavar="DURATION",
        help="spend at most this much processor time on one condition (default: 60s)",
    )


def run(args: argparse.Namespace) -> int:
    if importlib.util.find_spec("crosshair") is None:
        raise UserError(
            "CrossHair is not installed. Use `./dev contracts`, which installs it",
            ExitCode.INCONCLUSIVE,
        )
    known = {target.name: target for target in find()}
    targets = [named("contract", name, known) for name in args.functions or known]
    with Progress("CrossHair", len(targets), "functions") as progress:
        with ThreadPoolExecutor(_JOBS) as pool:
            findings: list[ContractResult] = []
            for finding in pool.map(lambda target: explore(target, args.per_condition), targets):
                findings.append(finding)
                progress.update(len(findings), finding.target.name)
    code = ExitCode.SHORT if any(finding.bad for finding in findings) else ExitCode.OK
    if args.json:
        print_json(
            [
                {"function": one.target.name, "verdict": one.verdict, "detail": one.detail}
                for one in findings
            ]
        )
        return code
    print(table(("function", "verdict"), [(f.target.name, f.verdict) for f in findings]))
    for finding in findings:
        if finding.bad:
            print(colour(f"{finding.target.name}: {finding.detail}", "bad"))
    confirmed = sum(not finding.bad for finding in findings)
    functions = counted(len(findings), "function")
    print(f"CrossHair has confirmed the contracts of {confirmed} of {functions}.")
    return code


def find() -> Iterator[Contract]:
    """Yield each function that has a contract, first from our packages and then from the tests."""
    for package in PACKAGES:
        spec = importlib.util.find_spec(package)
        for place in (spec.submodule_search_locations or []) if spec else []:
            for path in sorted(Path(place).rglob("*.py")):
                module = ".".join((package, *path.relative_to(place).with_suffix("").parts))
                tree = ast.parse(path.read_text(encoding="utf-8"))
                yield from _in(tree, module.removesuffix(".__init__"))
    tests = _tests()
    for path in sorted(tests.glob("*/contracts_*.py")) if tests is not None else ():
        tree = ast.parse(path.read_text(encoding="utf-8"))
        yield from _in(tree, f"{path.parent.name}.{path.stem}")


def _tests() -> Path | None:
    root = checkout()
    return root / "model_tests" if root is not None else None


def _in(tree: ast.AST, prefix: str) -> Iterator[Contract]:
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, ast.ClassDef):
            yield from _in(node, f"{prefix}.{node.name}")
        elif isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            if _CONTRACT.search(ast.get_docstring(node) or ""):
                yield Contract(f"{prefix}.{node.name}", isinstance(node, ast.AsyncFunctionDef))


def explore(target: Contract, per_condition_s: float) -> ContractResult:
    """Run CrossHair on one function. It needs its own process, because it patches Python."""
    if target.asynchronous:
        return ContractResult(target, "unreached", "CrossHair checks nothing inside async def")
    limit_s = _START_S + math.ceil(_CONDITIONS_MAX * per_condition_s)
    options = [
        "--analysis_kind=PEP316",
        "--report_all",
        f"--per_condition_timeout={per_condition_s}",
        "--per_path_timeout=inf",  # A finite value would give the solver a limit in wall time.
    ]
    done = subprocess.run(
        [sys.executable, "-c", _LAUNCHER, str(limit_s), "check", *options, target.name],
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
        stdin=subprocess.DEVNULL,
        env={**os.environ, "PYTHONPATH": str(_tests() or "")},
    )
    return ContractResult(target, *judge(done.stdout, done.stderr, done.returncode))


def judge(stdout: str, stderr: str, code: int) -> tuple[str, str]:
    """Return the verdict and its explanation, given what CrossHair printed with --report_all."""
    said = re.findall(r":\d+: (\w+): (.*)", stdout)
    wrong = [text for kind, text in said if kind == "error"]
    if wrong:
        return "refuted", wrong[0]
    infos = [text for kind, text in said if kind == "info"]
    if code != 0 or not infos:
        last = stderr.strip().splitlines()[-1:] or [f"it reported nothing (exit code {code})"]
        return "unreached", f"CrossHair did not explore it: {last[0]}"
    if any("precondition" in text for text in infos):
        return "unreached", "no input met the preconditions"
    if all(text.startswith("Confirmed") for text in infos):
        return "confirmed", ""
    return "unconfirmed", "CrossHair could not explore every path. Write a Hypothesis property"
