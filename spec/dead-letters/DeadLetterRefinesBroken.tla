------------------------------- MODULE DeadLetterRefinesBroken -------------------------------
(* The configuration of this module shows that the original design breaks the contract.     *)
EXTENDS DeadLetterRefines, DeadLetterBroken
==============================================================================================
