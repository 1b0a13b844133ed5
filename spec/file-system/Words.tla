-------------------------------- MODULE Words --------------------------------
(***************************************************************************)
(* Trace files, pages and the state-graph tests write an identifier as one *)
(* word: "a<" for <<"a", "<">>, and "g1s2" for <<"g", 1, "s", 2>>.  They   *)
(* put this module in the place of Identifiers.tla.  States and steps stay *)
(* the same.  A part must be a string or a digit here.                     *)
(***************************************************************************)
EXTENDS Sequences
LOCAL INSTANCE TLC

LOCAL Spelt(part) == IF Len(ToString(part)) = 1 THEN ToString(part) ELSE part

RECURSIVE Id(_)
Id(parts) == IF parts = << >> THEN "" ELSE Spelt(Head(parts)) \o Id(Tail(parts))
=============================================================================
