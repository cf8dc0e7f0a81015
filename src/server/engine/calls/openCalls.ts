/**
 * Describes a node's unfinished multiparty calls. The operator's list, the log, the metrics and the
 * spans all use these descriptions, so that they agree.
 */

import type { NodeId } from "../../../base/NodeId.ts"
import { formatLane } from "../../../wire/messages/laneKey.ts"
import type { EngineState } from "../engineState.ts"
import type { Method } from "../handlers/method.ts"
import { describeRound } from "../types/protocol.ts"
import type { CallRef } from "../types/reply.ts"
import type { Instance } from "../voting/lanes.ts"
import { getParkedMs, type PendingEffect } from "../voting/pendingEffects.ts"
import { listActions, type OperatorAction } from "./operatorCommands.ts"

export interface OpenCall<Message = object> {
  /** The same string as `call.key`. */
  readonly key: string
  /** The full name of the method, unless the node lacks the request and cannot infer it. */
  readonly method: string | undefined
  /** The time since the node learned of the call, or else since it started. */
  readonly ageMs: number
  /** The client's request, if the node holds it. */
  readonly request: Message | undefined
  /** The error of the call's handler, if the node has sent it instead of a vote. */
  readonly abstention: string | undefined
  readonly phases: ReadonlyArray<OpenPhase<Message>>
  readonly effect: OpenEffect | undefined
  readonly actions: ReadonlyArray<OperatorAction>
}

/** One round of a phase in which some member has voted. */
export interface OpenPhase<Message = object> {
  readonly name: string
  readonly round: number
  /** The voters for each value, and one of their messages, unless the call has yet to open. */
  readonly values: ReadonlyArray<{
    readonly voters: ReadonlyArray<NodeId>
    readonly message: Message | undefined
  }>
  readonly missing: ReadonlyArray<NodeId>
}

/** Only the Effect of a call's own handler can be `interrupted`, by a client that stops waiting. */
export const EFFECT_STATES = ["running", "waiting", "parked", "interrupted"] as const

export interface OpenEffect {
  readonly key: string
  /** The full name of the method or phase whose handler returned the Effect. */
  readonly handler: string
  readonly state: (typeof EFFECT_STATES)[number]
  readonly ageMs: number
  /** How long the current attempt has run, or how long until the next one may start. */
  readonly runningMs?: number
  readonly dueInMs?: number
  /** The number of runs since the node started. */
  readonly attempts: number
  /** The number of the node's processes that have run the Effect. Each restart adds one. */
  readonly starts: number
  readonly lastError?: string | undefined
}

const toKey = ({ session, index }: CallRef): string => `${formatLane(session)}/${index}`
const toRef = ({ lane, index }: Instance): CallRef => ({ session: lane.key, index })
const listInstances = ({ sessions }: EngineState): ReadonlyArray<Instance> =>
  [...sessions.table.values()].flatMap(({ open }) => open.values())

/**
 * Lists the unfinished calls, oldest first. A pending Effect can outlive its instance. Calls with
 * only early votes come last, because a Byzantine member can invent enough of them to fill a list.
 */
export const listOpenCalls = (state: EngineState): ReadonlyArray<CallRef> => {
  const pending = Array.from(state.pendingEffects.byCall.values(), ({ entry }) => entry)
  const early = state.earlyVotes.all().map(({ name: session, index }) => ({ session, index }))
  const calls = [[...listInstances(state).map(toRef), ...pending], early].flatMap((part) =>
    part
      .filter((call) => isOpen(state, call))
      .map(({ session, index }) => ({ session, index, ageMs: getAgeMs(state, { session, index }) }))
      .sort((a, b) => b.ageMs - a.ageMs)
  )
  return [...new Map(calls.map((call) => [toKey(call), call])).values()]
}

const isOpen = (state: EngineState, call: CallRef): boolean =>
  state.pendingEffects.has(call) || !state.isFinished(call.session, call.index)

const getAgeMs = (state: EngineState, { session, index }: CallRef): number => {
  const { sessions, pendingEffects, earlyVotes, atMs } = state
  const sinceMs =
    sessions.get(session)?.open.get(index)?.sinceMs ??
    pendingEffects.get({ session, index })?.sinceMs ??
    earlyVotes.at(session, index)[0]?.sinceMs
  return atMs - (sinceMs ?? atMs)
}

/** Returns `undefined` if the call has finished. */
export const describeCall = (state: EngineState, call: CallRef): OpenCall | undefined => {
  if (!isOpen(state, call)) return undefined
  const { sessions, pendingEffects, handlers, system } = state
  const session = sessions.get(call.session)
  const instance = session?.open.get(call.index)
  const pending = pendingEffects.get(call)
  const rounds = instance ? listRounds(state, instance) : listEarlyRounds(state, call)
  const phase = rounds[0]?.phase ?? handlers.byId.get(pending?.entry.values[0]?.method ?? 0)
  const [only, ...others] = phase?.spec.replies ?? []
  const inferred = others.length === 0 ? phase?.protocol.methods.get(only ?? "") : undefined
  return {
    key: toKey(call),
    method: (instance?.call?.method ?? inferred)?.spec.fullName,
    ageMs: getAgeMs(state, call),
    request: instance?.call?.message,
    abstention: session?.abstained.get(call.index),
    phases: rounds.map(({ phase: { spec }, round: at, values }) => {
      const position = { lane: call.session, index: call.index, round: at }
      const { round, key } = describeRound(spec.nested, position, system)
      const voted = values.flatMap(({ voters }) => voters)
      const missing = system.members.filter((it) => !voted.includes(it))
      return { name: key ? `${spec.fullName}[${key}]` : spec.fullName, round, values, missing }
    }),
    effect: pending
      ? describePending(state, pending)
      : instance && describeHandler(state, instance),
    actions: listActions(state, call)
  }
}

interface Round extends Pick<OpenPhase, "round" | "values"> {
  readonly phase: Method
}

const listRounds = ({ handlers, system }: EngineState, { votes }: Instance): ReadonlyArray<Round> =>
  [...handlers.byId.values()].flatMap((phase) =>
    votes
      .filter((it) => it.phase === phase.number && phase.spec.nested?.isLocal !== true)
      .map(({ round, tally }) => {
        const values = tally.groups.map(({ voters }) => ({
          voters: voters.ranks().map((rank) => system.member(rank)),
          message: tally.getVote(voters.ranks()[0]!)?.message
        }))
        return { phase, round, values }
      })
  )

/** Early votes have not been decoded, so their values are unknown. */
const listEarlyRounds = (state: EngineState, { session, index }: CallRef): ReadonlyArray<Round> => {
  const votes = state.earlyVotes.at(session, index)
  const rounds = Map.groupBy(votes, ({ message }) => `${message.method} ${message.round}`)
  return Array.from(rounds.values(), (same) => {
    const { method, round } = same[0]!.message
    const voters = [...new Set(same.map(({ rank }) => state.system.member(rank)))]
    return {
      phase: state.handlers.getMethod(method),
      round,
      values: [{ voters, message: undefined }]
    }
  })
}

export const listEffects = (state: EngineState): ReadonlyArray<OpenEffect> => [
  ...Array.from(state.pendingEffects.byCall.values(), (it) => describePending(state, it)),
  ...listInstances(state).flatMap((instance) => describeHandler(state, instance) ?? [])
]

const describePending = (engine: EngineState, pending: PendingEffect): OpenEffect => {
  const { atMs, booted, pendingEffects } = engine
  const { entry, sinceMs = atMs, dueMs, runMs, attempts, starts, lastError } = pending
  const hasBegun = dueMs === Number.POSITIVE_INFINITY
  const isRunning = hasBegun && (booted || !pendingEffects.isHeld(pending))
  return {
    key: toKey(entry),
    handler: entry.phase,
    state: isRunning ? "running" : getParkedMs(pending) > 0 ? "parked" : "waiting",
    ageMs: atMs - sinceMs,
    ...(isRunning && { runningMs: atMs - runMs }),
    ...(!hasBegun && { dueInMs: Math.max(0, dueMs - atMs) }),
    attempts,
    starts,
    lastError
  }
}

/** Describes the Effect of the call's own handler. */
const describeHandler = ({ atMs }: EngineState, instance: Instance): OpenEffect | undefined => {
  const { call } = instance
  if (call === undefined || (call.token === 0 && !call.isInterrupted)) return undefined
  const ageMs = atMs - call.openedMs
  return {
    key: toKey(toRef(instance)),
    handler: call.method.spec.fullName,
    ...(call.isInterrupted ? { state: "interrupted" } : { state: "running", runningMs: ageMs }),
    ageMs,
    attempts: 1,
    starts: 1
  }
}
