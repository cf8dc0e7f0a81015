/**
 * Converts what a phase handler can read to a WAL entry and back, for pendingEffects.ts.
 *
 * A node does not otherwise log other members' votes, and cannot rely on receiving them again:
 * peers truncate their sent logs, and a Byzantine voter need not repeat itself.
 */

import { bytesEqual, NO_BYTES } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { PhaseMessage } from "../../../wire/messages/message.ts"
import { Session } from "../calls/sessions.ts"
import type { EngineState } from "../engineState.ts"
import { tryMeasure } from "../types/protocol.ts"
import type { EffectStartedEntry, LoggedValue } from "../types/walRecord.ts"
import { Instance, type VoteSet } from "./lanes.ts"
import { type LoggedCharge, toPosition } from "./voteBudget.ts"
import { countVote } from "./votes.ts"
import type { RuleRun } from "./waits.ts"

/** The memory overhead of one logged vote, excluding its body and signature. */
const VOTER_BYTES = 128
const NO_PAYER = 0

type Voter = LoggedValue["voters"][number]

/** Returns an entry with all votes of the rule's call, because `seen` can read any of them. */
export const captureRun = (state: EngineState, run: RuleRun): EffectStartedEntry => {
  const { method, instance, round, rank } = run.received
  const { lane, index, votes } = instance
  const { thresholdSignature } = run.group
  const values = [...method.protocol.methods.values()].flatMap(({ id, number }) =>
    votes.flatMap((it) => (it.phase === number ? groupByBody(state, id, instance, it) : []))
  )
  return {
    kind: "effectStarted",
    session: lane.key,
    index,
    client: instance.call?.client ?? instance.payer,
    phase: method.spec.fullName,
    rule: run.rule.name,
    round,
    author: state.system.member(rank),
    values,
    thresholdSignature: thresholdSignature instanceof Uint8Array ? thresholdSignature : NO_BYTES,
    waitedMs: run.stopwatch?.waitedMs ?? 0
  }
}

/** Copies the bytes, because a view would keep its whole frame in memory. */
const groupByBody = (
  { system }: EngineState,
  method: number,
  { charges }: Instance,
  { phase, round, tally }: VoteSet
) => {
  const values: Array<LoggedValue & { payer: NodeId; voters: Array<Voter> }> = []
  for (const { rank, vote } of tally.all()) {
    let value = values.find(({ body }) => bytesEqual(body, vote.body))
    if (value === undefined) {
      value = { method, round, body: new Uint8Array(vote.body), payer: NO_PAYER, voters: [] }
      values.push(value)
    }
    const author = system.member(rank)
    value.voters.push({ author, signature: new Uint8Array(vote.envelope?.signature ?? NO_BYTES) })
    const charge = charges?.get(toPosition({ rank, phase, round }))
    if (charge !== undefined && charge.bytes >= vote.body.length) value.payer = author
  }
  return values
}

/** Divides the memory of an entry between the members that pay for values and the client. */
export const divideCharges = (
  { system, sessions, handlers }: EngineState,
  entry: EffectStartedEntry
) => {
  // During replay, a session does not know its client yet.
  const client = sessions.get(entry.session)?.client.name || entry.client
  const charges: Array<LoggedCharge> = []
  let clientBytes = 0
  for (const { method, body, payer, voters } of entry.values) {
    // A running Effect also holds the decoded votes.
    const input = handlers.byId.get(method)?.spec.input
    const bytes = (input && tryMeasure(input, body)) ?? body.length
    for (const { signature } of voters) clientBytes += signature.length + VOTER_BYTES
    if (payer !== NO_PAYER) charges.push({ rank: system.rank(payer), client, bytes })
    else clientBytes += bytes
  }
  return { clientBytes, charges }
}

/**
 * Rebuilds a run in an instance that belongs to no table, and so never receives another vote.
 * @throws Error if this version of the protocol lacks the rule, or cannot decode the votes
 */
export const restoreRun = (state: EngineState, entry: EffectStartedEntry): RuleRun => {
  const { system, sessions, handlers } = state
  const { session: lane, index, thresholdSignature, waitedMs } = entry
  const session = new Session(lane, false, system.size, sessions)
  session.lowWatermark = index
  const instance = new Instance(session, index)
  let run: RuleRun | undefined
  for (const { method: id, round, body, voters } of entry.values) {
    const method = handlers.byId.get(id)
    if (method === undefined) continue
    const message = method.spec.input.decode(body)
    const isTrigger = method.spec.fullName === entry.phase && round === entry.round
    const rule = isTrigger ? method.rules.find(({ name }) => name === entry.rule) : undefined
    for (const { author, signature } of voters) {
      const rank = system.rank(author)
      const voteSet = instance.voteSet(method, round, rank, state)!
      const position = { lane, index, method: id, round, sequence: 0, ackedBelow: 0 }
      const envelope: PhaseMessage = { kind: "phase", ...position, body }
      // This node signs its own vote on demand.
      if (signature.length > 0) envelope.signature = signature
      const received = { method, instance, voteSet, round, rank, message, envelope }
      const group = countVote(state, received)
      if (rule !== undefined && group !== undefined && author === entry.author)
        run = { rule, received, group, stopwatch: { waitedMs } }
    }
  }
  if (run === undefined)
    throw new Error("the protocol lacks this handler; restore it until its Effects have finished")
  if (thresholdSignature.length > 0) run.group.thresholdSignature = thresholdSignature
  return run
}
