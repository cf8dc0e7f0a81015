/**
 * The two phases of Paxos: prepare (1a), promise (1b), accept (2a) and learn (2b). Every node is an
 * acceptor and a learner. A ballot covers all slots of the log, so a leader runs phase 1 once and
 * then runs phase 2 for each slot.
 *
 * At most one value is chosen per slot. A value is chosen once an "accept" quorum has accepted it,
 * and a new leader needs promises from an "elect" quorum. The two quorums intersect, so at least
 * one acceptor reports the value to the new leader. Both default to the group's quorum, but a group
 * file can define them separately, as in Flexible Paxos.
 *
 * @source Lamport, Paxos made simple, 2001, sections 2.2, 2.3 and 3
 * @source Howard, Malkhi and Spiegelman, Flexible Paxos, OPODIS 2016
 */
import type { NodeId, QuorumSystem } from "quorate"
import { Commands } from "quorate/consensus"
import { compareFields } from "./knownFields.ts"
import { grantLease, isFollowing } from "./lease.ts"
import { isLeader, type On } from "./state.ts"

const ballots = {
  lane: "ballots",
  index: () => 1,
  round: (m: { ballot: number }) => m.ballot
} as const
export const slots = {
  lane: "slots",
  index: (m: { slot: number }) => m.slot,
  round: (m: { ballot: number }) => m.ballot
} as const

const NO_OP = new Uint8Array(0)

/**
 * Handles phase 1a. The acceptor promises the ballot (1b), and sends a separate `Report` for each
 * slot up to the last in which it has accepted a proposal.
 */
export const prepare: On<"prepare"> = {
  ...ballots,
  each: ({ message, author, state, clock, lanes, persist, update, forward, ignore }) => {
    const { ballot, slot, transferBallot } = message
    if (ballot <= state.promised) return ignore("stale ballot")
    if (state.followed >= transferBallot && isFollowing(state, clock.uptimeMs))
      return ignore("another leader holds a lease")
    if (slot < lanes.slots.lowWatermark) return ignore("candidate is missing compacted slots")
    const toCandidate = { to: author }
    const { lastAccepted } = state
    const reports = []
    for (let next = slot; next <= lastAccepted; next++) {
      const proposal = state.accepted.get(next) ?? { ballot: 0, slot: next, batch: NO_OP }
      reports.push(forward.report({ ballot, proposal }, toCandidate))
    }
    return [
      persist.promised(ballot),
      // Reset the election timer to give the candidate time to establish itself.
      update.progress({ applied: lanes.slots.applied, stalledTicks: 0 }),
      ...reports,
      forward.promise({ ballot, lastAccepted, fields: [...state.own.fields] }, toCandidate)
    ]
  }
}

/** Collects the proposals that acceptors send ahead of their promises. */
export const report: On<"report"> = {
  lane: "slots",
  index: (m) => m.proposal?.slot ?? 0,
  round: (m) => m.ballot,
  each: ({ message: { ballot, proposal }, author, state, update, ignore }) => {
    if (ballot !== state.preparing || proposal === undefined) return ignore("unsolicited report")
    const { highest = proposal, authors = [] } = state.reported.get(proposal.slot) ?? {}
    const reports = {
      // Only the value with the highest ballot in a slot can have been chosen.
      highest: proposal.ballot > highest.ballot ? proposal : highest,
      authors: [...authors, author]
    }
    return update.reported(new Map(state.reported).set(proposal.slot, reports))
  }
}

/**
 * Handles phase 1b. With a quorum of promises, the candidate becomes the leader. In each reported
 * slot it proposes (2a) the value with the highest ballot, because no other value can have been
 * chosen. A slot in which no acceptor has accepted a proposal gets a no-op.
 */
export const promise: On<"promise"> = {
  ...ballots,
  // Any quorum of promises suffices, even if their contents differ.
  agreeOn: () => true,
  each: compareFields,
  agreed: {
    elect: ({ votes, round: ballot, state, lanes: { slots }, update, forward, wait }) => {
      // Old promises are retransmitted after a restart. The node must not lead in their ballot
      // again, because it may already have proposed different values in that ballot.
      if (ballot !== state.preparing || ballot !== state.promised || isLeader(state)) return []
      const last = Math.max(slots.applied, ...votes.matching.map((it) => it.message.lastAccepted))
      const proposals = []
      for (let slot = slots.applied + 1; slot <= last; slot++) {
        const { highest, authors = [] } = state.reported.get(slot) ?? {}
        // A report for a slot too far ahead of this node is dropped on arrival. Proposing without
        // its value would be unsafe.
        const isMissing = votes.matching.some(
          ({ from, message }) => slot <= message.lastAccepted && !authors.includes(from)
        )
        if (isMissing) return wait
        proposals.push(forward.accept({ ballot, slot, batch: highest!.batch }))
      }
      return [
        update.leading(ballot),
        update.next(last + 1),
        update.pipeline(undefined),
        update.reported(new Map()),
        ...proposals
      ]
    }
  }
}

/** Handles phase 2a. The acceptor accepts (2b) unless it has promised a higher ballot. */
export const accept: On<"accept"> = {
  ...slots,
  // The leader may send a proposal before its fsync. A crash could make it forget the proposal, but
  // a restarted leader never reuses its ballot, so it cannot propose a conflicting value in it.
  sendBeforeSync: true,
  each: (context) => {
    const { message, author, self, system, state, persist, forward, ignore } = context
    const { ballot, slot } = message
    if (ballot < state.promised) return ignore("stale ballot")
    return [
      persist.accepted(message),
      grantLease(context),
      forward.learn({ ballot, slot }, { to: getVoteRecipients(self, author, system) })
    ]
  }
}

/**
 * Returns the nodes that need this acceptor's vote. A follower that forms an "accept" quorum with
 * the leader, as in a group of three, learns each value from the leader's vote and its own. Another
 * follower's vote would take one more network hop to reach it.
 */
export const getVoteRecipients = (self: NodeId, leader: NodeId, system: QuorumSystem) => {
  if (self === leader) return "all"
  const quorum = system.named("accept", system.quorum)
  const recipients = system.members.filter(
    (node) => node === self || node === leader || !system.isQuorum([leader, node], quorum)
  )
  return recipients.length === system.size ? "all" : recipients
}

/** Handles phase 2b. A value that a quorum has accepted is chosen, and is applied in slot order. */
export const learn: On<"learn"> = {
  ...slots,
  agreed: {
    accept: ({ index: slot, round: ballot, state, lanes, apply, wait }) => {
      if (slot <= lanes.slots.applied) return []
      const proposal = state.accepted.get(slot)
      // If the proposal is missing, the node waits for it or requests the slot (see election.ts).
      return proposal?.ballot === ballot ? apply(Commands.decodeBatch(proposal.batch)) : wait
    }
  }
}
