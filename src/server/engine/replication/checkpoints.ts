/**
 * Checkpoints and garbage collection, for a protocol that declares `onCheckpoint`.
 *
 * A node signs and announces each of its checkpoints. A quorum of matching announcements is a
 * certificate, and makes the checkpoint *stable*. A node that has reached a stable checkpoint
 * *settles* it: the hook runs, and the log up to it is discarded. A node that is behind fetches its
 * snapshot (catchUp.ts). src/protocol/checkpointPhases.ts defines the messages.
 *
 * Invariants:
 * 1. A node discards an index only after it has relayed a certificate that covers the index.
 * 2. A node installs only a stable checkpoint.
 * 3. A node keeps its stable snapshot and all later ones, across restarts, until the final state of
 *    the epoch supersedes them. Execution pauses before a fourth snapshot.
 * 4. The digest and the position are signed together.
 * 5. An installation and its hook are logged in one record.
 *
 * Every correct node therefore learns of the highest certificate, whose correct signers still hold
 * its snapshot. See docs/decisions/0097-checkpoints.md.
 *
 * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 4.3
 */

import { bytesEqual, NO_BYTES } from "../../../base/bytes.ts"
import { getQuorumRule } from "../../../quorum/learners.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { listRuleMembers } from "../../../quorum/quorumRule.ts"
import { decodeState } from "../../../state/stateCodec.ts"
import { isQuorumCertificate } from "../../../wire/certificateCheck.ts"
import type { Certificate } from "../../../wire/messages/signedMessage.ts"
import type { EngineState } from "../engineState.ts"
import type { Invocation } from "../handlers/method.ts"
import type { Directive } from "../types/directive.ts"
import type { SnapshotMetadata } from "../types/snapshot.ts"
import type { Plan } from "../voting/plan.ts"
import { executeStep, runHook } from "../voting/steps.ts"
import { planForward } from "../voting/validation.ts"
import type { TakenCheckpoint } from "./checkpointTable.ts"
import { raiseLowWatermark } from "./execution.ts"
import { offerState } from "./snapshots.ts"
import type { StateMachineRunner } from "./stateMachine.ts"

/** The content of a `quorate.v1.Checkpoint`. */
interface Announcement extends SnapshotMetadata {
  readonly position: Uint8Array
}

type Certified = Pick<Announcement, "index" | "digest" | "position">

export interface StableCheckpoint extends Announcement {
  readonly certificate: Certificate
  /** False if the signers are only a quorum of another learner. */
  readonly hasOwnQuorum: boolean
}

/** The engine sends its messages on behalf of the hook. */
const toInvocation = ({ protocol }: StateMachineRunner): Invocation => ({
  method: protocol.hooks.get("onCheckpoint")!,
  instance: undefined,
  call: undefined
})

/**
 * Schedules a checkpoint. Call it before logging the decision or the snapshot that reaches `index`,
 * because replay would otherwise run past that index, and could not take the snapshot again.
 */
export const addCheckpoint = (
  { outbox }: EngineState,
  { checkpoints, protocol }: StateMachineRunner,
  index: number,
  position = NO_BYTES
): void => {
  checkpoints.add(index, position)
  outbox.log({ kind: "checkpointDue", protocol: protocol.id, index, position })
}

/** Makes a state that was inherited or restored the first checkpoint. */
export const addFirstCheckpoint = (state: EngineState, machine: StateMachineRunner): void => {
  const { checkpoints, lane, protocol, spec } = machine
  if (!protocol.hooks.has("onCheckpoint") || lane.lowWatermark === 1) return
  if (checkpoints.all.length > 0) return
  if (spec.reconfigurable === true) return addCheckpoint(state, machine, lane.applied)
  state.outbox.halt(
    `cannot start from the restored state at ${lane.key}/${lane.applied}, because the protocol's ` +
      'state machine is not "reconfigurable"'
  )
}

/** Takes a snapshot if a checkpoint is due at the applied index. */
export const takeCheckpoint = (state: EngineState, machine: StateMachineRunner): void => {
  const due = machine.checkpoints.get(machine.lane.applied)
  if (!state.booted || due === undefined) return
  due.snapshot = machine.snapshot()
  offerState(state, machine, due.snapshot)
  state.unsettled.add(machine)
}

/**
 * With learners, the members discard their logs on a quorum of any learner, and this node's own
 * quorum may need this node. It therefore follows them, if one signer must be correct and serves
 * this node's learner. Such a signer stores that learner's log, or the log of an earlier learner on
 * which it depends (`withMemberView`). Any other signer may rightly have decided other values.
 */
const hasOtherQuorum = (system: QuorumSystem, certificate: Certificate): boolean => {
  const { learners, learner } = system
  if (learners === undefined) return false
  const own = listRuleMembers(getQuorumRule(learners, learner))
  const signers = certificate.votes.map(({ author }) => author).filter((it) => own.includes(it))
  const quorums = Object.keys(learners.named).map((name) => system.forLearner(name).quorum)
  return (
    quorums.some((quorum) => isQuorumCertificate(system, certificate, quorum)) &&
    system.isQuorum(signers, system.oneCorrect)
  )
}

/** Relays and records a certificate, unless it is invalid or tells the node nothing new. */
export const planAdoption = (
  state: EngineState,
  machine: StateMachineRunner,
  plan: Plan,
  certificate: Certificate
): void => {
  const { system } = state
  const { lane, protocol } = machine
  const { id, spec } = protocol.methods.get("checkpoint")!
  const { index: known = 0, hasOwnQuorum: isFinal = true } = lane.stable ?? {}
  const isLater = certificate.round > known
  if (certificate.method !== id || certificate.round < known || (!isLater && isFinal)) return
  const hasOwnQuorum = isQuorumCertificate(system, certificate, system.quorum)
  if (!hasOwnQuorum && !(isLater && hasOtherQuorum(system, certificate))) return
  const announcement = spec.input.decode(certificate.body) as Announcement
  // The node relays the certificate to itself too, which restores it after a restart.
  const message = { votes: certificate }
  const relay = { kind: "forward", method: "stable", message, to: "all" } as const
  if (isLater) plan.send(state, planForward(state, toInvocation(machine), relay))
  plan.actions.push(() => {
    if (certificate.round < (lane.stable?.index ?? 0)) return
    lane.stable = { ...announcement, certificate, hasOwnQuorum }
    keepUnreached(state, machine)
    state.unsettled.add(machine)
  })
}

/**
 * Logs the first stable checkpoint with which this node has yet to compare its own. A trailing node
 * may never reach the latest one in time to learn that it has diverged.
 */
const keepUnreached = ({ outbox }: EngineState, machine: StateMachineRunner): void => {
  const { lane, protocol } = machine
  if (machine.unreached !== undefined || lane.stable?.hasOwnQuorum !== true) return
  const { index, digest, position } = lane.stable
  machine.unreached = { kind: "unreached", protocol: protocol.id, index, digest, position }
  outbox.log(machine.unreached)
}

/** Announces the new checkpoints, and settles the last one that a certificate covers. */
export const settleCheckpoints = (state: EngineState, machine: StateMachineRunner): void => {
  const { checkpoints, lane, protocol } = machine
  for (const checkpoint of checkpoints.taken) announce(state, machine, checkpoint)
  const { stable } = lane
  if (stable === undefined) return
  if (machine.unreached !== undefined) haltIfDiverged(state, machine, machine.unreached)
  if (stable.hasOwnQuorum) haltIfDiverged(state, machine, stable)
  if (state.outbox.halted) return
  if ((machine.unreached?.index ?? 0) <= lane.applied) machine.unreached = undefined
  if (stable.index > lane.applied) keepUnreached(state, machine)
  // A lagging node passes checkpoints whose certificates its peers have replaced with later ones.
  const own = checkpoints.taken.findLast(({ index }) => index <= stable.index)
  if (own === undefined || own.isSettled) return
  // Another learner may rightly have decided other values.
  if (own.index === stable.index && findDifference(own, stable) !== undefined) return
  own.isSettled = true
  const { index } = own
  const position = own.position.length === 0 ? undefined : decodeState(own.position)
  raiseLowWatermark(state, { kind: "lowWatermark", lane: lane.key, index: index + 1 })
  runHook(state, protocol, "onCheckpoint", { index, position, certificate: stable.certificate })
}

const haltIfDiverged = (
  { outbox }: EngineState,
  { checkpoints, lane }: StateMachineRunner,
  certified: Certified
): void => {
  if (outbox.halted) return
  const own = checkpoints.taken.find(({ index }) => index === certified.index)
  const difference = own && findDifference(own, certified)
  if (difference === undefined) return
  outbox.halt(
    `replica state diverged: its ${difference} after ${lane.key}/${certified.index} differs from ` +
      "that of a quorum; make it deterministic and identical on every replica, then replace " +
      "the replicas whose state is wrong"
  )
}

const announce = (state: EngineState, machine: StateMachineRunner, own: TakenCheckpoint): void => {
  if (own.isAnnounced) return
  own.isAnnounced = true
  const { index, position, snapshot } = own
  const message: Announcement = {
    index,
    position,
    digest: snapshot.digest,
    length: snapshot.length
  }
  const step: Directive = { kind: "forward", method: "checkpoint", message, to: "all" }
  executeStep(state, toInvocation(machine), step)
}

const findDifference = ({ snapshot, position }: TakenCheckpoint, stable: Certified) => {
  if (!bytesEqual(snapshot.digest, stable.digest)) return "digest"
  return bytesEqual(position, stable.position) ? undefined : "position"
}
