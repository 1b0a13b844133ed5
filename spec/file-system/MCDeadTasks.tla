---------------------------- MODULE MCDeadTasks ----------------------------
(***************************************************************************)
(* The models of DeadTasks.tla choose their constants from this module.    *)
(***************************************************************************)
EXTENDS DeadTasks, TLC

Inodes6 == 1..6
FourLockFds == LockFdsUpTo(4)

Adds(r) == <<"add", r>>
Removes(r) == <<"remove", r>>
List == <<"list", "">>
Prepare == <<"prepare", "">>
Changes == {Adds(r) : r \in Records} \cup {Removes(r) : r \in Records}
AnyCall == Changes \cup {List, Prepare}

PlanAny2 == <<AnyCall, AnyCall>>
PlanAdd == <<{Adds("b")}>>
PlanAddAdd == <<{Adds("b")}, {Adds("c")}>>
PlanAddList == <<{Adds("b")}, {List}>>
PlanAddRemove == <<{Adds("b")}, {Removes("a")}>>
PlanRemoveAdd == <<{Removes("a")}, {Adds("b")}>>
PlanGhost == <<{List}, {Removes("a")}, {Adds("b")}>>
PlanGhostRename == <<{List}, {Removes("a")}, {Adds("b")}, {Removes("a")}>>
PlanAfterWrite == <<{Adds("b")}, {List, Removes("b")}, {Adds("c")}>>
PlanOrphan == <<{Adds("b")}, {Removes("c")}, {Removes("b")}>>
PlanPair == <<{Adds("b")}, {Removes("a"), List}>>
PlanThree == <<{Adds("b")}, {Removes("a")}, {Adds("c")}>>
PlanAfterRemove == <<{Adds("b")}, {Removes("a")}, AnyCall>>

\* No worker and no thread is special.
Alike == Permutations(Workers) \cup Permutations(Threads)

NoFaults == [faults |-> 3, kills |-> 0, crashes |-> 0, remounts |-> 0, fails |-> 0, forks |-> 0,
             meddles |-> 0]
KillOnce == [NoFaults EXCEPT !.kills = 1]
FailOnce == [NoFaults EXCEPT !.fails = 1]
CrashOnly == [NoFaults EXCEPT !.crashes = 1]
RemountOnce == [NoFaults EXCEPT !.remounts = 1]
KillMeddle == [NoFaults EXCEPT !.kills = 1, !.meddles = 1]
KillCrash == [NoFaults EXCEPT !.kills = 1, !.crashes = 1]
KillFailCrash == [NoFaults EXCEPT !.kills = 1, !.crashes = 1, !.fails = 1]
AnyTwo == [NoFaults EXCEPT !.faults = 2, !.kills = 2, !.crashes = 2, !.fails = 2]
AnyOne == [AnyTwo EXCEPT !.faults = 1]
EveryKind == [faults |-> 1, kills |-> 1, crashes |-> 1, remounts |-> 1, fails |-> 1, forks |-> 1,
              meddles |-> 1]
=============================================================================
