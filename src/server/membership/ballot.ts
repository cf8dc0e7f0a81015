/**
 * Chooses the next configuration of a group that has no state machine, and thus no log in which a
 * stop sign could win.
 *
 * The members vote in rounds, with one endorsement per member and round. A member that sees a
 * quorum of endorsements *locks* on that configuration, and signs a handover. A quorum of handovers
 * from one round is the certificate. There is no leader, because the operators supply the proposal.
 * Rounds are needed only if they have asked for different changes, and split the vote.
 *
 * Invariant: an epoch has at most one successor. A certificate proves that a blocking set is locked
 * on it, and a lock moves only to a later round's quorum, which that set would have to join.
 *
 * @source Dwork, Lynch and Stockmeyer, Consensus in the presence of partial synchrony, 1988
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import {
  decodeSignatures,
  ENDORSEMENT,
  HANDOVER,
  isSignedBy,
  makeStatement,
  type Statement
} from "../../wire/statement.ts"

/** What a member must remember about the vote. Persist it before you publish its statements. */
export interface Ballot {
  /** The member's endorsement in its latest round, without a signature. */
  readonly endorsed?: Statement | undefined
  /** The highest round's quorum of endorsements that the member has seen. */
  readonly lock?: Statement | undefined
}

interface BallotInput {
  readonly plan: EpochPlan
  /** The configuration that this member is ready to move to, if any. */
  readonly ready: Uint8Array | undefined
  /** The authentic statements of all members, including this one, with merged signatures. */
  readonly heard: ReadonlyArray<Statement>
  /** Whether the member's round has had enough time to succeed. */
  readonly hasTimedOut: boolean
}

/** Returns the member's next ballot, which is the same object if nothing has changed. */
export const advanceBallot = (ballot: Ballot, input: BallotInput): Ballot => {
  const { plan, ready, heard, hasTimedOut } = input
  const { system } = plan
  const endorsements = heard.filter(({ kind }) => kind === ENDORSEMENT)
  let { endorsed, lock } = ballot
  for (const it of endorsements)
    if (it.round > (lock?.round ?? 0) && isLockable(it, plan)) lock = it
  const listFrom = (round: number): ReadonlyArray<NodeId> =>
    endorsements.flatMap((it) =>
      it.round >= round ? [...decodeSignatures(it.signatures).keys()] : []
    )
  const own = endorsed?.round ?? 0
  // A member runs at most one round ahead of a quorum, and joins any round of a correct member.
  const isOver = own === 0 || (hasTimedOut && system.isQuorum(listFrom(own)))
  const round = Math.max(
    isOver ? own + 1 : own,
    ...endorsements
      .map((it) => it.round)
      .filter((it) => system.isQuorum(listFrom(it), system.oneCorrect))
  )
  const next = lock?.next ?? ready
  if (next !== undefined && round > own)
    endorsed = makeStatement(ENDORSEMENT, plan, { next, round })
  return endorsed === ballot.endorsed && lock === ballot.lock ? ballot : { endorsed, lock }
}

const isLockable = ({ next, signatures }: Statement, { system }: EpochPlan): boolean =>
  next.length > 0 && isSignedBy(system, "quorum", signatures)

/**
 * Returns the statements that the member signs. In place of an endorsement that it no longer stands
 * by, it signs an empty one, which only shows that it has reached the round.
 */
export const listVotes = (
  { endorsed, lock }: Ballot,
  { plan, ready }: Pick<BallotInput, "plan" | "ready">
): ReadonlyArray<Statement> => {
  const wanted = lock?.next ?? ready
  if (endorsed === undefined || wanted === undefined) return []
  const vote = bytesEqual(endorsed.next, wanted) ? endorsed : { ...endorsed, next: NO_BYTES }
  // An endorsement from a later round may have been made without regard to this lock.
  if (lock === undefined || lock.round < endorsed.round) return [vote]
  return [vote, makeStatement(HANDOVER, plan, { next: lock.next, round: lock.round })]
}
