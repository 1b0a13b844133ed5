-------------------------------- MODULE Words --------------------------------
(***************************************************************************)
(* The tests that follow a state graph write an identifier as one word,    *)
(* such as "a<" for <<"a", "<">>, and "g1s2" for <<"g", 1, "s", 2>>.  To   *)
(* do so, they use this module in place of Identifiers.tla, which changes  *)
(* no state and no step.  Here, a part must be a string or a digit.        *)
(***************************************************************************)
EXTENDS Sequences
LOCAL INSTANCE TLC

LOCAL Spelt(part) == IF Len(ToString(part)) = 1 THEN ToString(part) ELSE part

RECURSIVE Id(_)
Id(parts) == IF parts = << >> THEN "" ELSE Spelt(Head(parts)) \o Id(Tail(parts))
=============================================================================
