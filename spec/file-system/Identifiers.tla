----------------------------- MODULE Identifiers -----------------------------
(***************************************************************************)
(* An identifier with several parts is a tuple.  For example, the front of *)
(* record r is <<r, "<">>. A part may therefore be a model value, which    *)
(* lets TLC use symmetry.  TLC cannot compare a tuple with a string, so an *)
(* identifier with one part is also a tuple wherever both kinds meet.      *)
(*                                                                         *)
(* No module takes an identifier apart.  Words.tla relies on that.         *)
(***************************************************************************)
Id(parts) == parts
=============================================================================
