---------------------------- MODULE MCDeadTasks ----------------------------
(***************************************************************************)
(* Constants of the models of DeadTasks.tla; the configurations choose.    *)
(***************************************************************************)
EXTENDS DeadTasks

Inodes4 == 1..4
Inodes5 == 1..5
Inodes6 == 1..6
OneLockFd == LockFdsUpTo(1)
TwoLockFds == LockFdsUpTo(2)
ThreeLockFds == LockFdsUpTo(3)

Adds(r) == <<"add", r>>
Removes(r) == <<"remove", r>>
List == <<"list", "">>
Prepare == <<"prepare", "">>
Any(rs) == {Adds(r) : r \in rs} \cup {Removes(r) : r \in rs} \cup {List, Prepare}

PlanAny2 == <<Any(Records), Any(Records)>>
PlanAny3 == <<Any(Records), Any(Records), Any(Records)>>
PlanAdd == <<{Adds("b")}>>
PlanAddAdd == <<{Adds("b")}, {Adds("c")}>>
PlanAddList == <<{Adds("b")}, {List}>>
PlanAddRemove == <<{Adds("b")}, {Removes("a")}>>
PlanRemoveAdd == <<{Removes("a")}, {Adds("b")}>>
PlanRemoveRemove == <<{Removes("a")}, {Removes("a")}>>
PlanGhost == <<{List}, {Removes("a")}, {Adds("b")}>>
PlanGhostRename == <<{List}, {Adds("b"), Removes("a")}, {Adds("b")}, {Removes("a"), Removes("c")}>>
PlanFailListAdd == <<{Adds("b")}, {List}, {Adds("c")}>>
PlanOrphan == <<{Adds("b")}, {Removes("c")}, {Removes("b")}>>
PlanPair == <<{Adds("b"), Removes("a")}, {Adds("c"), Removes("a"), Removes("b"), List}>>
PlanPair3 == <<{Adds("b"), Removes("a")}, {Adds("c"), Removes("a"), Removes("b"), List},
               {Adds("c"), List}>>
PlanEvery == <<{Adds("b"), Removes("c")}, {Removes("a"), List}>>
PlanStart == <<{Prepare, Adds("a"), Removes("a")}, {Adds("b"), Removes("a"), List}>>
PlanTiny == <<{Adds("b"), Removes("a"), Removes("b"), List}, {Adds("b"), Removes("a"), List}>>
PlanLive == <<{Adds("b"), Removes("a")}, {List}>>

NoFaults == [faults |-> 6, kills |-> 0, crashes |-> 0, remounts |-> 0, fails |-> 0, forks |-> 0,
             meddles |-> 0]
KillOnce == [NoFaults EXCEPT !.kills = 1]
FailOnce == [NoFaults EXCEPT !.fails = 1]
CrashOnly == [NoFaults EXCEPT !.crashes = 1]
RemountOnce == [NoFaults EXCEPT !.remounts = 1]
KillMeddle == [NoFaults EXCEPT !.kills = 1, !.meddles = 1]
KillCrash == [NoFaults EXCEPT !.kills = 1, !.crashes = 1]
FailCrash == [NoFaults EXCEPT !.fails = 1, !.crashes = 1]
KillFailCrash == [NoFaults EXCEPT !.kills = 1, !.crashes = 1, !.fails = 1]
KillFailCrash2 == [KillFailCrash EXCEPT !.crashes = 2]
OneOfEach == [faults |-> 6, kills |-> 1, crashes |-> 1, remounts |-> 1, fails |-> 1, forks |-> 1,
              meddles |-> 1]
OneFault == [OneOfEach EXCEPT !.faults = 1]
TwoFaults == [kills |-> 2, crashes |-> 2, remounts |-> 2, fails |-> 2, forks |-> 1, meddles |-> 1,
              faults |-> 2]
=============================================================================
