-------------------------------- MODULE WalIds --------------------------------
(***************************************************************************)
(* Task ids (W4): <<stamp, draw>>.  The stamp is Lamport's clock: above    *)
(* the wall clock's value, above every id made here, above every id found  *)
(* in the files that a start takes over.  The draw is random: two workers  *)
(* may see the same clock and the same files, a fork copies the clock, and *)
(* a start does not read the files of workers that run: they are locked,   *)
(* and grow while it looks.                                                *)
(*                                                                         *)
(* The wall clock jumps as it likes, forward and backward.  Files lose ids *)
(* (tasks end, a host crash takes what was not synced), so the stamp alone *)
(* cannot make an id unique, and the draw alone gives no order.            *)
(*                                                                         *)
(* Idealised: two draws are never equal (64 bits), which is what Draw says *)
(* with a counter.  Left out: ids that callers choose.                     *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS Workers, MaxClock, MaxIds

VARIABLES
  clock,  \* the wall clock of the host
  last,   \* last[w]: the stamp of w's last id, or of the newest one it has seen
  up,     \* workers that run
  owned,  \* owned[w]: ids in the file of w
  free,   \* ids in files without an owner
  met,    \* history: met[w], the newest stamp that w has met
  made,   \* history: all ids ever made
  draws,  \* how many were made; stands for the source of random numbers
  sorted  \* history: no id was made below one that its maker had met

History == <<met, made, sorted>>
files == <<owned, free>>
vars == <<clock, last, up, owned, free, met, made, draws, sorted>>

Max2(a, b) == IF a > b THEN a ELSE b
Newest(ids) ==
  IF ids = {} THEN 0 ELSE LET i == CHOOSE i \in ids : \A j \in ids : j[1] <= i[1] IN i[1]

TypeOK ==
  /\ clock \in 0..MaxClock
  /\ last \in [Workers -> 0..(MaxClock + MaxIds)] /\ met \in [Workers -> 0..(MaxClock + MaxIds)]
  /\ free \cup UNION {owned[w] : w \in Workers} \subseteq made

Init ==
  /\ clock = 0
  /\ last = [w \in Workers |-> 0]
  /\ up = {}
  /\ owned = [w \in Workers |-> {}] /\ free = {}
  /\ made = {} /\ draws = 0
  /\ met = last
  /\ sorted = TRUE

\* The clock is set, by time or by hand.
SetClock(c) ==
  /\ c # clock /\ draws < MaxIds
  /\ clock' = c
  /\ UNCHANGED <<last, up, files, met, made, draws, sorted>>

\* A start takes over every file without an owner, and learns from it.
Seed(w) == Newest(free)
StartWorker(w) ==
  /\ w \notin up
  /\ up' = up \cup {w}
  /\ last' = [last EXCEPT ![w] = Seed(w)]
  /\ met' = [met EXCEPT ![w] = Newest(free)]
  /\ owned' = [owned EXCEPT ![w] = free] /\ free' = {}
  /\ UNCHANGED <<clock, made, draws, sorted>>

StopWorker(w) ==
  /\ w \in up
  /\ up' = up \ {w}
  /\ last' = [last EXCEPT ![w] = 0]
  /\ met' = [met EXCEPT ![w] = 0]
  /\ free' = free \cup owned[w] /\ owned' = [owned EXCEPT ![w] = {}]
  /\ UNCHANGED <<clock, made, draws, sorted>>

\* The child has its parent's clock, and no file.
ForkWorker(w, child) ==
  /\ w \in up /\ child \notin up
  /\ up' = up \cup {child}
  /\ last' = [last EXCEPT ![child] = last[w]]
  /\ met' = [met EXCEPT ![child] = met[w]]
  /\ UNCHANGED <<clock, files, made, draws, sorted>>

Stamp(w) == Max2(last[w] + 1, clock)
Draw == draws + 1

MakeId(w) ==
  LET id == <<Stamp(w), Draw>>
  IN  /\ w \in up /\ draws < MaxIds
      /\ last' = [last EXCEPT ![w] = id[1]]
      /\ owned' = [owned EXCEPT ![w] = @ \cup {id}]
      /\ made' = made \cup {id}
      /\ draws' = draws + 1
      /\ sorted' = (sorted /\ id[1] > met[w])
      /\ met' = [met EXCEPT ![w] = Max2(@, id[1])]
      /\ UNCHANGED <<clock, up, free>>

\* A task ends, or a host crash takes it: its id is in no file any more.
RemoveId(id) ==
  /\ id \in free \cup UNION {owned[w] : w \in Workers}
  /\ free' = free \ {id}
  /\ owned' = [w \in Workers |-> owned[w] \ {id}]
  /\ UNCHANGED <<clock, last, up, met, made, draws, sorted>>

Next ==
  \/ \E c \in 0..MaxClock : SetClock(c)
  \/ \E w \in Workers : StartWorker(w) \/ StopWorker(w) \/ MakeId(w)
  \/ \E w, child \in Workers : ForkWorker(w, child)
  \/ \E s \in 1..(MaxClock + MaxIds), d \in 0..MaxIds : RemoveId(<<s, d>>)

Spec == Init /\ [][Next]_vars

\* No id is ever made twice: not by two workers, a restart, a fork, or a clock that went backward.
NeverTwice == Cardinality(made) = draws

\* Ids grow: what a worker makes is above all that it has met.
Grows == sorted

\* A worker that runs is ahead of all that is in its file; one that does not has nothing.
AheadOfFile ==
  \A w \in Workers :
    IF w \in up THEN \A id \in owned[w] : id[1] <= last[w] /\ id[1] <= met[w]
    ELSE owned[w] = {} /\ last[w] = 0 /\ met[w] = 0

\* What must happen: anybody can start and make an id, whatever the clock says.
AnybodyCanMakeIds ==
  \A w \in Workers : IF w \in up THEN draws < MaxIds => ENABLED MakeId(w)
                     ELSE ENABLED (StartWorker(w) /\ up' = up \cup {w})

\* A new id is in its maker's file, and as young as the clock says.  A start takes every file
\* without an owner, an end leaves its own, and nobody else's ids go away but one by one.
FilesKeepIds ==
  [][/\ draws' > draws => \E w \in up : \E id \in owned'[w] \ owned[w] : id[1] >= clock
     /\ \A w \in up' \ up : \/ owned'[w] = free /\ free' = {}
                            \/ owned'[w] = {} /\ free' = free
     /\ \A w \in up \ up' : free' = free \cup owned[w]
     /\ \A w \in up \cap up' : Cardinality(owned[w] \ owned'[w]) <= 1]_vars

THEOREM Spec => [](TypeOK /\ NeverTwice /\ Grows)
THEOREM Spec => [](AheadOfFile /\ AnybodyCanMakeIds) /\ FilesKeepIds
=============================================================================
