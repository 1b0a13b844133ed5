--------------------------------------- MODULE AnyValue --------------------------------------
(* Random values of the right type for the variables of DeadLetter.                          *)
EXTENDS DeadLetter, TLC

Pick(S)       == RandomElement(S)
OneIn(k)      == Pick(1..k) = 1
Each(S, F(_)) == TLCEval([x \in S |-> F(x)])  \* TLC would otherwise draw again at each use.

\* A step tells most if it breaks a guarantee for only one reason.  So sets are mostly small,
\* files mostly have the same records, and half of the callers are idle.
Few(S)           == IF OneIn(8) THEN Pick(SUBSET S) ELSE {Pick(S) : k \in 1..Pick(0..2)}
AnyFile(recs)    == IF OneIn(4) THEN Pick(File) ELSE [recs |-> recs, torn |-> Pick(BOOLEAN)]
AnyFiles(recs)   == IF OneIn(16) THEN Pick(SUBSET File) ELSE {AnyFile(recs) : k \in 1..Pick(0..2)}
AnyPlace(t)      == Pick(Workers \cup Places)
\* As in the proof, a job has at most one task.
Jobs             == {NoJob} \cup {[NoJob EXCEPT ![k] = {t}] : k \in DOMAIN NoJob, t \in Tasks}
AnyJob(p)        == Pick(Jobs)
\* A busy caller is somewhere in a real program, or at any step of another one.
RealTodos        == UNION {{SubSeq(steps, k, Len(steps)) : k \in DOMAIN steps}
                           : steps \in {Open, Add, Remove}}
Endings          == {<< >>, <<"Unlock">>, <<"Lock", "Unlock">>, <<"Unlock", "RemoveFromWal">>}
AnyTodo(p)       == IF OneIn(2) THEN << >>
                    ELSE IF OneIn(2) THEN Pick(RealTodos)
                    ELSE <<Pick(StepNames)>> \o Pick(Endings)
==============================================================================================
