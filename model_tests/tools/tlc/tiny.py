"""This tiny specification has two workers and a lock, and TLC checks it in a second.

Some of its models must pass, and others must fail.
"""

from __future__ import annotations

from pathlib import Path

MODULE = r"""---- MODULE Tiny ----
EXTENDS Naturals
CONSTANTS Workers, Max
VARIABLES pc, held, n
vars == <<pc, held, n>>

Init == pc = [w \in Workers |-> "idle"] /\ held = {} /\ n = 0

LockTry(w) ==
  /\ pc[w] = "idle"
  /\ held = {}
  /\ n < Max
  /\ held' = {w}
  /\ pc' = [pc EXCEPT ![w] = "in"]
  /\ UNCHANGED n

Unlock(w) ==
  /\ pc[w] = "in"
  /\ held' = held \ {w}
  /\ pc' = [pc EXCEPT ![w] = "idle"]
  /\ n' = n + 1

\* The lock is not asked for.
Barge(w) ==
  /\ pc[w] = "idle" /\ n < Max
  /\ held' = held \cup {w}
  /\ pc' = [pc EXCEPT ![w] = "in"]
  /\ UNCHANGED n

Done == n = Max /\ UNCHANGED vars

Step(w) == LockTry(w) \/ Unlock(w)
Next == (\E w \in Workers : Step(w)) \/ Done
Fairness == \A w \in Workers : WF_vars(Step(w))
Spec == Init /\ [][Next]_vars /\ Fairness
BadSpec == Init /\ [][Next \/ \E w \in Workers : Barge(w)]_vars
LazySpec == Init /\ [][Next]_vars

TypeOK == n \in 0..Max /\ pc \in [Workers -> {"idle", "in"}] /\ held \in SUBSET Workers
Mutex == \A v, w \in Workers : pc[v] = "in" /\ pc[w] = "in" => v = w
Counts == [][n' \in {n, n + 1}]_vars
Ends == <>(n = Max)
Vacuous == n >= 0
====
"""

MODELS = {
    "Tiny": ("holds", "Spec", "INVARIANTS TypeOK Mutex\nPROPERTIES Counts Ends"),
    "TinyBarged": ("violates Mutex", "BadSpec", "INVARIANTS Mutex"),
    "TinyLazy": ("violates Ends", "LazySpec", "PROPERTY Ends"),
}


def config(verdict: str, behaviour: str, checked: str, most: int = 2) -> str:
    return (
        f"\\* This model {verdict}.\nSPECIFICATION {behaviour}\n"
        f"CONSTANTS Workers = {{w1, w2}}  Max = {most}\n{checked}\n"
    )


def write(root: Path, module: str = MODULE) -> Path:
    """Write the specification into a directory, and return the argument for `--spec`."""
    root.mkdir(parents=True)
    (root / "Tiny.tla").write_text(module)
    for name, parts in MODELS.items():
        (root / f"{name}.cfg").write_text(config(*parts))
    return root
