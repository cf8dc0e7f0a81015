------------------------------ MODULE PaxosRuns ------------------------------
(* Validates that recorded runs are behaviors of Lamport's Paxos specification. TLC reports a *)
(* deadlock if event `at` of a run is not a valid step. test/tla/main.ts generates the       *)
(* Recorded module.                                                                           *)
EXTENDS Paxos, Sequences, FiniteSets, Recorded

VARIABLES run, at

Majorities == {Q \in SUBSET Acceptor : 2 * Cardinality(Q) > Cardinality(Acceptor)}
Ballots == 0..HighestBallot
(* Only the current event's ballot can match the next step, so TLC need not try others. *)
BallotOfEvent == {Runs[run][at].bal}

Begin == Init /\ run \in DOMAIN Runs /\ at = 1

(* An event is either a message that a node sent, or a reply that reports the chosen value. *)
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
