--------------------------------- MODULE DeadLetterNoFaults ----------------------------------
(* NoLoss asks what a power cut could leave, so a wrong order of steps needs no fault to    *)
(* violate it. Without faults, a counterexample has only the steps of ordinary calls.       *)
EXTENDS DeadLetter

NoFault == FALSE
==============================================================================================
