-------------------------- MODULE DeliverySpecBroken --------------------------
(* These designs fail.  Each replaces a definition of DeliverySpec.tla. *)
EXTENDS DeliverySpec

\* The queue ignores receipts.
MayUnfenced(h, shown) == item[h[1]].st = "c"
\* An item that is quarantined can be ended again.
MayTwice(h, shown) == item[h[1]].st \in {"c", "q"} /\ (shown => h[2] = item[h[1]].attempt)
\* A lease holds until its end, however far the clock was set back.
HeldLong(i, t) == t < i.until
\* A claim takes any available item, and not the oldest one.
ChoiceAny == {s \in Items : Available(s)}
\* The queue treats every lease and every delay as expired.
HeldNever(i, t) == FALSE
=============================================================================
