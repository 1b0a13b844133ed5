----------------------------- MODULE Identifiers -----------------------------
(***************************************************************************)
(* An identifier with several parts is a tuple: the front of record r is   *)
(* <<r, "<">>.  So a part may be a model value, and TLC can use symmetry.  *)
(* TLC cannot compare a tuple with a string, so an identifier of one part  *)
(* is a tuple as well wherever the two kinds meet.                         *)
(*                                                                         *)
(* No module takes an identifier apart.  Words.tla relies on that.         *)
(***************************************************************************)
Id(parts) == parts
=============================================================================
