"""`lychgate verify`: does the verdict of a report follow from its own cases, and who signed it?

Signatures are those of OpenSSH, so that an author needs no key but the one that they have:

    ssh-keygen -Y sign -f ~/.ssh/id_ed25519 -n lychgate REPORT
"""

from __future__ import annotations

import argparse
import subprocess
from pathlib import Path

from lychgate_conformance.runner.verify import faults, read_report, same_suite
from lychgate_tools.conform.target import faults_in_words
from lychgate_tools.ui import ExitCode, UserError, print_json

_NAMESPACE = "lychgate"
EXAMPLE = """lychgate verify reports/conform-disk.json
  lychgate verify reports/conform-disk.json --signers allowed_signers

It shows that the report agrees with itself and, where this is the suite that it names, that no
case is missing. That it was run at all only a second run can show: `lychgate replay`.

`--signers` names a file of public keys in the form of ssh-keygen(1), "ALLOWED SIGNERS". The report
was signed by `ssh-keygen -Y sign -f KEY -n lychgate REPORT`, which writes REPORT.sig.

exit codes:
  0 the verdict stands   1 it does not   4 usage"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("report", help="a report of `lychgate conform`, as JSON")
    parser.add_argument(
        "--signers", metavar="FILE", help="also check REPORT.sig: one of these people signed it"
    )


def run(args: argparse.Namespace) -> int:
    with faults_in_words(debug=False):
        report = read_report(Path(args.report))
        wrong = faults(report)
    signer = None
    if args.signers is not None:
        signer = signer_of(Path(args.report), Path(args.signers))
        wrong += [] if signer else [f"{args.report}.sig is not by one of {args.signers}"]
    same = same_suite(report)
    if args.json:
        print_json({"stands": not wrong, "same_suite": same, "faults": wrong, "signer": signer})
    else:
        for what in wrong:
            print(f"wrong  {what}")
        if not same:
            print("note   another suite made it: missing cases and a wrong answer cannot be seen")
        backend, verdict = report["backend"]["name"], report["verdict"]
        stands = "stands" if not wrong else "does not stand"
        by = f", signed by {signer}" if signer else ""
        print(f"{backend}: the verdict {verdict!r} {stands}{by}")
    return ExitCode.SHORT if wrong else ExitCode.OK


def signer_of(report: Path, signers: Path) -> str | None:
    """The signer of the report, as the file of public keys names them; None for anybody else."""
    signature = Path(f"{report}.sig")
    for path in (signature, signers):
        if not path.is_file():
            raise UserError(f"{path} does not exist", ExitCode.USAGE)
    common = ("-n", _NAMESPACE, "-f", str(signers), "-s", str(signature))
    found = _ssh_keygen(("-Y", "find-principals", *common), b"")
    if found is None:
        return None
    name = found.splitlines()[0]
    return name if _ssh_keygen(("-Y", "verify", "-I", name, *common), report.read_bytes()) else None


def _ssh_keygen(words: tuple[str, ...], data: bytes) -> str | None:
    """Its output; None when it says no."""
    try:
        done = subprocess.run(["ssh-keygen", *words], input=data, capture_output=True)
    except FileNotFoundError as error:
        what = "signatures are checked by ssh-keygen: install the OpenSSH client"
        raise UserError(what, ExitCode.FAULT) from error
    return done.stdout.decode("utf-8", "replace") if done.returncode == 0 else None
