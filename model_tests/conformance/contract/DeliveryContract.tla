--------------------------- MODULE DeliveryContract ---------------------------
(***************************************************************************)
(* What the suite demands of any delivery queue.  This is DeliverySpec,    *)
(* which describes our own queue, with two more freedoms.                  *)
(*                                                                         *)
(* A claim may end every lease that has expired, and not only that of the  *)
(* item which it takes.  The original design does so, but only in memory,  *)
(* so a restart brings those claims back.  Such a claim has lapsed: the    *)
(* queue may honour it or not, until the item next changes.                *)
(*                                                                         *)
(* A lease or a delay may also still hold at the very moment of its end.   *)
(*                                                                         *)
(* The configuration replaces Choice with WiderChoice.                     *)
(***************************************************************************)
EXTENDS DeliverySpec

VARIABLE lapsed   \* the items whose claim has lapsed

MayOffer(s) == Available(s) \/ s \in lapsed
MustOffer(s) == Available(s) /\ ~(item[s].length > 0 /\ now = item[s].until)
WiderChoice == {s \in Items : MayOffer(s) /\ \A r \in Items : r < s => ~MustOffer(r)}
Lapsing == {s \in Items : item[s].st = "claimed" /\ MayOffer(s)}

DoEnqueue == Enqueue /\ UNCHANGED lapsed
DoTick == Tick /\ UNCHANGED lapsed
DoJump(t) == Jump(t) /\ UNCHANGED lapsed

DoClaim(c, s) == Claim(c, s) /\ lapsed' = Lapsing \ {s}
\* A claim that is interrupted may have got only this far.
Expire == lapsed' = Lapsing /\ UNCHANGED vars
ClaimNothing == (\A s \in Items : ~MustOffer(s)) /\ Expire

DoAck(c, s, n, shown) == Ack(c, s, n, shown) /\ lapsed' = lapsed \ {s}
DoRetry(c, s, n, shown) == Retry(c, s, n, shown) /\ lapsed' = lapsed \ {s}
DoQuarantine(c, s, n, shown, r) == Quarantine(c, s, n, shown, r) /\ lapsed' = lapsed \ {s}
Refuse(c, s, n, shown) == /\ <<s, n>> \in holds[c]
                          /\ May(<<s, n>>, shown) => s \in lapsed
                          /\ UNCHANGED <<vars, lapsed>>

\* A list of the items shows exactly these as available.
Look(available) == /\ \A s \in Items : IF s \in available THEN MayOffer(s) ELSE ~MustOffer(s)
                   /\ UNCHANGED <<vars, lapsed>>

ContractInit == Init /\ lapsed = {}
ContractNext ==
  \/ DoEnqueue \/ DoTick \/ Expire \/ ClaimNothing
  \/ \E t \in 0..Latest : DoJump(t)
  \/ \E available \in SUBSET Items : Look(available)
  \/ \E c \in Consumers, s \in Items : DoClaim(c, s)
  \/ \E c \in Consumers, s \in Items, n \in 1..AttemptMax, shown \in BOOLEAN :
       \/ DoAck(c, s, n, shown) \/ DoRetry(c, s, n, shown) \/ Refuse(c, s, n, shown)
       \/ \E r \in Reasons : DoQuarantine(c, s, n, shown, r)
=============================================================================
