------------------------------- MODULE MCLock -------------------------------
(***************************************************************************)
(* The models of Lock.tla choose their constants from this module.         *)
(***************************************************************************)
EXTENDS Lock, TLC

\* A call only takes the lock and frees it.
Programs == [hold |-> Enter \o Leave]
Plan2 == [k \in 1..2 |-> {<<"hold", "">>}]
Plan3 == [k \in 1..3 |-> {<<"hold", "">>}]
Inodes3 == 1..3
FourLockFds == LockFdsUpTo(4)

\* No worker and no thread is special.  Symmetry can hide a violation of liveness.
Alike == Permutations(Workers) \cup Permutations(Threads)

NoFaults == [faults |-> 2, kills |-> 0, fails |-> 0, forks |-> 0, meddles |-> 0]
FailOnce == [NoFaults EXCEPT !.fails = 1]
MeddleOnce == [NoFaults EXCEPT !.meddles = 1]
KillFork == [NoFaults EXCEPT !.kills = 1, !.forks = 1]
TwoFaults == [faults |-> 2, kills |-> 1, fails |-> 1, forks |-> 1, meddles |-> 1]
EveryKind == [TwoFaults EXCEPT !.faults = 1]
=============================================================================
