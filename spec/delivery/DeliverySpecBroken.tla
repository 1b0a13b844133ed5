-------------------------- MODULE DeliverySpecBroken --------------------------
(* These designs fail.  Each replaces a definition of DeliverySpec.tla. *)
EXTENDS DeliverySpec

\* The queue ignores receipts.
MayUnfenced(h, shown) == item[h[1]].st = "claimed"
\* A lease holds until its end, however far the clock was set back.
HeldLong(i, t) == t < i.until
=============================================================================
