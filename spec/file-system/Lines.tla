------------------------------- MODULE Lines -------------------------------
(***************************************************************************)
(* Lines in a file of FileSystem.tla.  A record r is a line of two         *)
(* cells, its front and its back, and the back carries the                 *)
(* newline.  Two cells are enough to tell every case apart that bytes      *)
(* can: absent, torn (front alone), whole, NULs in place of either half,   *)
(* a fragment glued to the next line.  "A complete line without its        *)
(* newline" is a front alone: the engine treats it so (D16).               *)
(***************************************************************************)
EXTENDS FileSystem, Identifiers

CONSTANT Records  \* record names, e.g. {"a", "b"}

None == Id(<< >>)       \* where an identifier may stand and none does
NulCell == Id(<<"0">>)  \* each configuration says Nul <- NulCell
Assumed == AtomicRename /\ HonestFsync  \* F1: the theorems about our stores need this
Front == [r \in Records |-> Id(<<r, "<">>)]
Back == [r \in Records |-> Id(<<r, ">">>)]
Line(r) == <<Front[r], Back[r]>>
Newlines == {Back[r] : r \in Records}
RecordOf == [n \in Newlines |-> CHOOSE r \in Records : Back[r] = n]

Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b

\* The length of a content up to and with its last newline (D11).
Whole(c) ==
  LET ends == {j \in 1..Len(c) : c[j] \in Newlines}
  IN  IF ends = {} THEN 0 ELSE CHOOSE j \in ends : \A k \in ends : k <= j

Torn(c) == Whole(c) # Len(c)

\* Whether the line that ends at position j is a valid record: CRC right, nothing glued before it.
ValidAt(c, j) ==
  /\ j >= 2
  /\ c[j] \in Newlines
  /\ c[j - 1] = Front[RecordOf[c[j]]]
  /\ j = 2 \/ c[j - 2] \in Newlines

\* The valid records of a content, in file order (D16), and as a set.
RecordsOf(c) ==
  LET at == SelectSeq([j \in 1..Len(c) |-> j], LAMBDA j : ValidAt(c, j))
  IN  [k \in 1..Len(at) |-> RecordOf[c[at[k]]]]
SetOf(c) == {RecordOf[c[j]] : j \in {k \in 2..Len(c) : ValidAt(c, k)}}

Range(s) == {s[k] : k \in 1..Len(s)}

\* Records back to cells.
RECURSIVE LinesOf(_)
LinesOf(rs) == IF rs = << >> THEN << >> ELSE Line(Head(rs)) \o LinesOf(Tail(rs))
=============================================================================
