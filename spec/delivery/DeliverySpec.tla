----------------------------- MODULE DeliverySpec -----------------------------
(***************************************************************************)
(* This module says what a caller can rely on in the delivery queue.  It   *)
(* has no files, because every change is durable when it is acknowledged.  *)
(*                                                                         *)
(* An item is absent, pending, claimed, acked or quarantined.  The last    *)
(* two states are final.  Each claim increases the item's number of        *)
(* attempts, and that number is the receipt of the claim.  A consumer may  *)
(* show its receipt when it ends the claim, and is then rejected if the    *)
(* item was claimed again.  Without a receipt, it can end the item even    *)
(* then, as in the original design.                                        *)
(*                                                                         *)
(* Time is the wall clock, which may jump.  A lease or a delay of length n *)
(* that ends at u holds while u - 2n <= now < u.  Without the lower bound, *)
(* a clock that was set back by a year would hold an item for a year.  A   *)
(* jump back by less than n does not end a lease.                          *)
(*                                                                         *)
(* A claim takes the available item with the lowest number.  No number is  *)
(* given twice.                                                            *)
(*                                                                         *)
(* A failure poisons the queue, which then rejects every call until        *)
(* somebody opens it again.  A change that fails may still have happened.  *)
(* The model shows that as the change, followed by Fail.                   *)
(***************************************************************************)
EXTENDS Integers, FiniteSets

CONSTANTS Items,      \* 1..n, in the order of their numbers
          Consumers, Reasons,
          Lease, Delay, Latest,   \* the lengths of a lease and a delay, and the last time
          AttemptMax, JumpMax

ASSUME /\ Items = 1..Cardinality(Items) /\ "" \notin Reasons /\ Lease \in 1..Latest
       /\ {Delay, AttemptMax, JumpMax} \subseteq Nat

VARIABLES now, jumpsLeft,
          poisoned,
          item,   \* per number: [st, attempt, until, length, reason]
          next,   \* the number that the next item gets
          holds,  \* per consumer: claims that it has made, <<number, receipt>>
          ended   \* per number: <<receipt shown, attempt then>> of its end, if one was shown

History == <<ended>>
vars == <<now, jumpsLeft, poisoned, item, next, holds, ended>>

NoItem == [st |-> "absent", attempt |-> 0, until |-> 0, length |-> 0, reason |-> ""]
Held(i, t) == i.until - 2 * i.length <= t /\ t < i.until
Available(s) == item[s].st \in {"pending", "claimed"} /\ ~Held(item[s], now)
Choice == {s \in Items : Available(s) /\ \A r \in Items : r < s => ~Available(r)}

Init == /\ now = Lease /\ jumpsLeft = JumpMax /\ poisoned = FALSE
        /\ item = [s \in Items |-> NoItem] /\ next = 1
        /\ holds = [c \in Consumers |-> {}]
        /\ ended = [s \in Items |-> <<>>]

Enqueue == /\ ~poisoned /\ next \in Items
           /\ item' = [item EXCEPT ![next].st = "pending"] /\ next' = next + 1
           /\ UNCHANGED <<now, jumpsLeft, poisoned, holds, ended>>

Claim(c, s) ==
  /\ ~poisoned /\ s \in Choice /\ item[s].attempt < AttemptMax
  /\ item' = [item EXCEPT ![s] = [@ EXCEPT !.st = "claimed", !.attempt = @ + 1,
                                           !.until = now + Lease, !.length = Lease]]
  /\ holds' = [holds EXCEPT ![c] = @ \cup {<<s, item[s].attempt + 1>>}]
  /\ UNCHANGED <<now, jumpsLeft, poisoned, next, ended>>

\* This says whether the holder of the claim h may end it.  `shown` is TRUE if it shows its receipt.
May(h, shown) == ~poisoned /\ item[h[1]].st = "claimed" /\ (shown => h[2] = item[h[1]].attempt)
NoteEnd(h, shown) ==
  ended' = [ended EXCEPT ![h[1]] = IF shown THEN <<h[2], item[h[1]].attempt>> ELSE << >>]

Ack(c, s, n, shown) ==
  /\ <<s, n>> \in holds[c] /\ May(<<s, n>>, shown)
  /\ item' = [item EXCEPT ![s].st = "acked"] /\ NoteEnd(<<s, n>>, shown)
  /\ UNCHANGED <<now, jumpsLeft, poisoned, next, holds>>
Quarantine(c, s, n, shown, reason) ==
  /\ <<s, n>> \in holds[c] /\ May(<<s, n>>, shown)
  /\ item' = [item EXCEPT ![s].st = "quarantined", ![s].reason = reason] /\ NoteEnd(<<s, n>>, shown)
  /\ UNCHANGED <<now, jumpsLeft, poisoned, next, holds>>
Retry(c, s, n, shown) ==
  /\ <<s, n>> \in holds[c] /\ May(<<s, n>>, shown)
  /\ item' = [item EXCEPT ![s].st = "pending", ![s].until = now + Delay, ![s].length = Delay]
  /\ UNCHANGED <<now, jumpsLeft, poisoned, next, holds, ended>>

\* In Delivery.tla, an open ends if nothing else fails (OpensAgain), and keeps the items (Promise).
Fail == ~poisoned /\ poisoned' = TRUE /\ UNCHANGED <<now, jumpsLeft, item, next, holds, ended>>
Reopen == poisoned /\ poisoned' = FALSE /\ UNCHANGED <<now, jumpsLeft, item, next, holds, ended>>

Tick == /\ now < Latest /\ now' = now + 1
        /\ UNCHANGED <<jumpsLeft, poisoned, item, next, holds, ended>>
Jump(t) == /\ jumpsLeft > 0 /\ jumpsLeft' = jumpsLeft - 1 /\ now' = t
           /\ UNCHANGED <<poisoned, item, next, holds, ended>>

Next == \/ Enqueue \/ Fail \/ Reopen \/ Tick
        \/ \E t \in 0..Latest : Jump(t)
        \/ \E c \in Consumers, s \in Items : Claim(c, s)
        \/ \E c \in Consumers, s \in Items, n \in 1..AttemptMax, shown \in BOOLEAN :
             Ack(c, s, n, shown) \/ Retry(c, s, n, shown)
        \/ \E c \in Consumers, s \in Items, n \in 1..AttemptMax, shown \in BOOLEAN, r \in Reasons :
             Quarantine(c, s, n, shown, r)
        \/ UNCHANGED vars

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK == /\ now \in 0..Latest /\ jumpsLeft \in 0..JumpMax /\ next \in 1..(Cardinality(Items) + 1)
          /\ poisoned \in BOOLEAN /\ holds \in [Consumers -> SUBSET (Items \X (1..AttemptMax))]
          /\ item \in [Items -> [st : {"absent", "pending", "claimed", "acked", "quarantined"},
                                 attempt : 0..AttemptMax, until : Nat, length : {0, Lease, Delay},
                                 reason : Reasons \cup {""}]]

\* A consumer that showed its receipt has not ended an item that was claimed again.
Fenced == \A s \in Items : ended[s] # << >> => ended[s][1] = ended[s][2]

\* However the clock has jumped, no item is held for longer than twice its lease or delay.
NotStarved == \A s \in Items : item[s].st \in {"pending", "claimed"} /\ ~Available(s) =>
                                 item[s].until - now <= 2 * item[s].length

\* Numbers are given in order and once.
Numbered == \A s \in Items : item[s].st = "absent" <=> s >= next

\* An acknowledgement or a quarantine is final, and a quarantine keeps its first reason.
EndsStay ==
  [][\A s \in Items : item[s].st \in {"acked", "quarantined"} => item'[s] = item[s]]_vars

\* A claim skips no older item whose lease or delay has run out.  The second clause repeats the rule
\* of Claim, which also covers a clock that was set back.
InOrder ==
  [][\A s \in Items : item'[s].attempt > item[s].attempt =>
       \A r \in Items : r < s => /\ item[r].st \in {"pending", "claimed"} => now < item[r].until
                                 /\ ~Available(r)]_vars

\* While the clock does not jump, nobody claims an item before its lease or delay is over.
LeaseKept ==
  [][\A s \in Items : jumpsLeft = JumpMax /\ item'[s].attempt > item[s].attempt =>
       now >= item[s].until]_vars

\* An item whose lease or delay is over can be claimed, by anybody, once the older ones are taken.
Expired(s) == ~poisoned /\ item[s].st \in {"pending", "claimed"} /\ now >= item[s].until
ExpiredIsFree ==
  \A s \in Items, c \in Consumers :
    Expired(s) /\ item[s].attempt < AttemptMax /\ (\A r \in Items : r < s => ~Available(r))
      => ENABLED (Claim(c, s) /\ <<s, item[s].attempt + 1>> \in holds'[c]
                             /\ item'[s].st = "claimed" /\ item'[s].attempt = item[s].attempt + 1)

\* While an item is claimed, a holder of its claim can end it in each of the three ways.  If it
\* shows its receipt, it can do so exactly while the item was not claimed again.
HolderDecides ==
  \A c \in Consumers : \A h \in holds[c] : ~poisoned /\ item[h[1]].st = "claimed" =>
    /\ ENABLED (Ack(c, h[1], h[2], FALSE) /\ item'[h[1]].st = "acked")
    /\ ENABLED (Retry(c, h[1], h[2], FALSE) /\ item'[h[1]].st = "pending")
    /\ \A r \in Reasons : ENABLED (/\ Quarantine(c, h[1], h[2], FALSE, r)
                                  /\ item'[h[1]].st = "quarantined" /\ item'[h[1]].reason = r)
    /\ {ENABLED Ack(c, h[1], h[2], TRUE), ENABLED Retry(c, h[1], h[2], TRUE)}
         \cup {ENABLED Quarantine(c, h[1], h[2], TRUE, r) : r \in Reasons}
         = {h[2] = item[h[1]].attempt}
    \* Fenced would say nothing if `ended` did not record such an end.
    /\ ~ENABLED (Ack(c, h[1], h[2], TRUE) /\ ended'[h[1]] = << >>)

\* A claim uses up one attempt, a retry waits for its delay, and nothing else touches either.
RetriesAreExact ==
  [][\A s \in Items :
       /\ item'[s].attempt \in {item[s].attempt, item[s].attempt + 1}
       /\ item'[s].st = item[s].st /\ item'[s].attempt = item[s].attempt => item'[s] = item[s]
       /\ item'[s].attempt > item[s].attempt =>
            item'[s].st = "claimed" /\ item'[s].until = now + Lease /\ item'[s].length = Lease
       /\ item[s].st = "claimed" /\ item'[s].st = "pending" =>
            item'[s].until = now + Delay /\ item'[s].length = Delay]_vars

\* An item can be added as long as there are numbers.  Time can pass, and faults can happen.
Progress == /\ ~poisoned /\ next \in Items => ENABLED (Enqueue /\ item'[next].st = "pending")
            /\ now < Latest => ENABLED (Tick /\ now' > now)
            /\ ~poisoned => ENABLED (Fail /\ poisoned')
            /\ jumpsLeft > 0 => ENABLED (Jump(0) /\ now' = 0)

\* A poisoned queue can be opened again.  Until then nothing changes, and the open ends no lease.
CanReopen == poisoned => ENABLED (Reopen /\ ~poisoned')
PoisonedRests == [][poisoned => UNCHANGED <<item, next, holds>>]_vars

THEOREM Spec => [](TypeOK /\ Fenced /\ NotStarved /\ Numbered)
THEOREM Spec => [](ExpiredIsFree /\ HolderDecides /\ Progress /\ CanReopen)
THEOREM Spec => EndsStay /\ InOrder /\ LeaseKept /\ RetriesAreExact /\ PoisonedRests
=============================================================================
