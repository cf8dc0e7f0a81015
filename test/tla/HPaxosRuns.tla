----------------------------- MODULE HPaxosRuns ------------------------------
(* Validates that recorded runs are behaviors of the HPaxos specification by the protocol's *)
(* authors. TLC reports a deadlock if event `at` of a run is not a valid step.              *)
(* test/tla/main.ts generates the Recorded module.                                         *)

(* The specification's acceptor responds to each message immediately, whereas Quorate's      *)
(* acceptor processes all messages that have arrived and references them in one response. To *)
(* bridge the gap, an acceptor here receives the messages that its response references just  *)
(* before it sends that response.                                                            *)
EXTENDS HPaxos, Sequences, Recorded

VARIABLES run, at,
          sent  \* For each event, the specification's messages that correspond to it.

all == <<vars, run, at, sent>>
Event == Runs[run].events[at]

Begin == /\ run \in DOMAIN Runs
         /\ at = 1
         /\ sent = <<>>
         /\ BVal = Runs[run].values
         /\ Init

Sets == SUBSET Nodes
Quorums == {one \in [lr : Learners, q : Sets] :
              \E need \in Needs : need[1] = one.lr /\ need[2] \subseteq one.q}
Agreements == {one \in [from : Learners, to : Learners, q : Sets] :
                 \E trust \in Agree :
                   trust[1] = one.from /\ trust[2] = one.to /\ trust[3] \subseteq one.q}

Ballots == 1..HighestBallot
Values == 0..HighestBallot
(* Replaces the specification's infinite set of messages, which TLC cannot enumerate. *)
Messages ==
  [type : {"1a"}, bal : Ballot, ref : {{}}] \cup
  [type : {"1b"}, acc : Acceptor, ref : SUBSET msgs] \cup
  [type : {"2a"}, lrn : Learner, acc : Acceptor, ref : SUBSET msgs]
RECURSIVE Past(_)
Past(m) == {m} \cup UNION {Past(r) : r \in m.ref}

New == msgs \ UNION {sent[k] : k \in DOMAIN sent}
Done(messages) == sent' = Append(sent, messages) /\ at' = at + 1 /\ UNCHANGED run
Stay == UNCHANGED <<run, at, sent>>

(* The acceptor's latest promise is fresh for the learner. The specification votes even if it *)
(* is not, but Quorate must not. See apps/hetpaxos/definitions.ts.                            *)
HasPromised(a, l) ==
  LET own == {m \in known_msgs[a] : m.type = "1b" /\ m.acc = a}
  IN \E m \in own : own \subseteq Tran(m) /\ Fresh(l, m)

(* An acceptor finishes processing a message before it receives the next one. *)
IsBusy(a) == 2a_lrn_loop[a] \/ queued_msg[a] # NoMessage
Continue(a) ==
  LET open == {l \in Learner \ processed_lrns[a] : HasPromised(a, l)}
  IN IF ~2a_lrn_loop[a] THEN Process1b(a, queued_msg[a])
     ELSE IF open # {} THEN Process1bLearnerLoopStep(a, CHOOSE l \in open : TRUE)
     ELSE /\ 2a_lrn_loop' = [2a_lrn_loop EXCEPT ![a] = FALSE]
          /\ UNCHANGED <<msgs, known_msgs, recent_msgs, queued_msg>>
          /\ UNCHANGED <<processed_lrns, decision, BVal>>

(* The specification defines Process2a but omits it from its next-state action. Without it, *)
(* an acceptor could never reference another acceptor's vote.                               *)
Receive(a, m) == Process1a(a, m) \/ Process1b(a, m) \/ Process2a(a, m)

(* The recorded message must count for the same learners as the specification's messages. The *)
(* specification repeats a vote when more promises arrive, which has no effect.               *)
IsSame(event) ==
  LET promises == {m \in New : m.type = "1b"}
      votes == {m \in New : m.type = "2a"}
      isRepeated(vote) == \E m \in msgs \ New :
        /\ m.type = "2a" /\ m.acc = vote.acc /\ m.lrn = vote.lrn
        /\ SameBallot(m, vote)
  IN /\ \A m \in votes : isRepeated(m) \/ (event.type = "vote" /\ m.lrn \in event.learners)
     /\ IF event.type = "vote"
        THEN promises = {} /\ event.learners \subseteq {m.lrn : m \in votes}
        ELSE \E m \in promises :
          /\ promises = {m}
          /\ B(m, event.bal)
          /\ event.learners = {l \in Learner : Fresh(l, m)}

PromiseOrVote(event) ==
  LET a == event.acc
      due == SelectSeq(event.receives, LAMBDA k : ~(sent[k] \subseteq known_msgs[a]))
  IN IF IsBusy(a) THEN Continue(a) /\ Stay
     ELSE IF due # <<>>
     THEN /\ Receive(a, CHOOSE m \in sent[Head(due)] \ known_msgs[a] : Proper(a, m))
          /\ Stay
     ELSE IsSame(event) /\ Done(New) /\ UNCHANGED vars

Decide(event) ==
  LET l == event.learner
      unknown == msgs \ known_msgs[l]
  IN IF unknown # {} THEN LearnerRecv(l, CHOOSE m \in unknown : Proper(l, m)) /\ Stay
     ELSE LearnerDecide(l, event.bal, BVal[event.bal]) /\ Done({})

GoOn ==
  /\ at <= Len(Runs[run].events)
  /\ CASE Event.type = "proposal" ->
            Send1a(Event.bal) /\ Done({[type |-> "1a", bal |-> Event.bal, ref |-> {}]})
       [] Event.type = "decision" -> Decide(Event)
       [] OTHER -> PromiseOrVote(Event)

End == at > Len(Runs[run].events) /\ UNCHANGED all

GoOnOrEnd == GoOn \/ End
==============================================================================
