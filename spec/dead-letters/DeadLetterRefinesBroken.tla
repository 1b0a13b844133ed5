------------------------------- MODULE DeadLetterRefinesBroken -------------------------------
(* The configurations of this module show that designs of DeadLetterBroken break the        *)
(* contract of Backend.                                                                     *)
EXTENDS DeadLetterRefines, DeadLetterBroken
==============================================================================================
