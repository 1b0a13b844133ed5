---------------------------------- MODULE DeadLetterThree -----------------------------------
(* No worker is special, so TLC needs to visit only one of the states that differ in their *)
(* names.  That makes a complete search with three workers affordable.                     *)
EXTENDS DeadLetter, TLC

Alike == Permutations(Workers)
=============================================================================================
