"""Each file that says something about every step of DeadLetter.tla knows all of `StepNames`.

This only finds a file that was forgotten. Other tests check that what it says is right.
"""

from __future__ import annotations

import re

from lychgate_dev.run.protocols import PROTOCOLS
from model_tests.derived.dead_letter.support.steps import step_names
from model_tests.harness.paths import ROOT

MODULE = "spec/DeadLetter.tla"
MACHINE = "model_tests/derived/dead_letter"

PLACES = (  # Each row has some files, a pattern that one must contain, and what to add otherwise.
    (MODULE, r"\\/ {step}\(p\)", "a case of Step"),
    ("spec/dead-letters/DeadLetterOnDisk.tla", r"\\/ Disk{step}\(", "a case of DiskNext"),
    ("model_tests/derived/proofs/dead_letter_proof.py", '"{step}":', "its translation"),
    ("model_tests/derived/proofs/Assumed.tla", r"\\/ {step}\(p\)", "a case of Runs"),
    (f"{MACHINE}/test_dead_letter.py", r"def {rule}\(", "a rule"),
    (f"{MACHINE}/support/steps.py", '"{step}"', "its first system call"),
    ("tools/lychgate_tools/traces/from_dead_letter.py", '"{step}":', "a phrase in _DOES"),
    ("tools/lychgate_dev/chapters/file_systems.py", '"{step}"', "a case or a comment in _take"),
    ("tools/lychgate_dev/chapters/text/*.toml", r"action = .{step}\(", "a step in a chapter"),
)


def _text_of(files: str) -> str:
    return "".join(path.read_text("utf-8") for path in ROOT.glob(files))


def test_no_file_lacks_a_step() -> None:
    programs = _text_of(MODULE).partition("Program ==")[0].partition("PROGRAMS")[2]
    in_programs = set(re.findall(r'"(\w+)"', programs))
    assert step_names() == in_programs, f"{MODULE}: StepNames must list the steps of the programs"

    in_sections = {action for protocol in PROTOCOLS for action in protocol.actions()}
    assert step_names() <= in_sections, f"{MODULE}: define each step in the section of a protocol"

    missing = []
    for step in sorted(step_names()):
        rule = re.sub(r"\B(?=[A-Z])", "_", step).lower()  # FsyncDir becomes fsync_dir.
        for files, pattern, what in PLACES:
            if not re.search(pattern.format(step=step, rule=rule), _text_of(files)):
                missing.append(f"{files}: {step} needs {what}")
    assert not missing, "\n".join(missing)
