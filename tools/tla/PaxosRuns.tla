------------------------------ MODULE PaxosRuns ------------------------------
(* Recorded runs are behaviours of Lamport's module Paxos. TLC stops in a state without a next *)
(* one if the event `at` of a run is no step of his. tools/tla/main.ts writes the module Recorded.  *)
EXTENDS Paxos, Sequences, FiniteSets, Recorded

VARIABLES run, at

Majorities == {Q \in SUBSET Acceptor : 2 * Cardinality(Q) > Cardinality(Acceptor)}
Ballots == 0..HighestBallot
(* Messages of other ballots are not what happens next. So TLC need not try them. *)
BallotOfEvent == {Runs[run][at].bal}

Begin == Init /\ run \in DOMAIN Runs /\ at = 1

(* A node has sent a message, or it has told a client what was chosen. *)
Happens(event) ==
  IF event.type = "answer"
  THEN event.val \in V!chosen /\ UNCHANGED vars
  ELSE msgs' = msgs \cup {event} /\ Next

GoOn == /\ at <= Len(Runs[run])
        /\ Happens(Runs[run][at])
        /\ at' = at + 1
        /\ UNCHANGED run

End == at > Len(Runs[run]) /\ UNCHANGED <<vars, run, at>>

GoOnOrEnd == GoOn \/ End
==============================================================================
