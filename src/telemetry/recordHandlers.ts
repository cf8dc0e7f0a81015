/**
 * Instruments a protocol, so that the event log records each change to its state and each run of
 * its handlers, hooks and timers. An event lists the directives that the run returned.
 */

import { wrapHandlers } from "../server/engine/handlers/wrapHandlers.ts"
import { flattenStep } from "../server/engine/types/directive.ts"
import {
  describeRound,
  getPhaseSpec,
  type MethodSpec,
  type ProtocolSpec
} from "../server/engine/types/protocol.ts"
import { decodeLane } from "../wire/messages/laneKey.ts"
import type { EventDetails } from "./eventLog.ts"
import type { ReplicaEventRecorder } from "./eventRecorders.ts"
import { type Json, toBoundedJson } from "./json.ts"

export const recordHandlers = (
  spec: ProtocolSpec,
  eventLog: ReplicaEventRecorder
): ProtocolSpec => {
  const wrapped = wrapHandlers(spec, (run, origin) => (context) => {
    eventLog.trackState(spec.name, () => context.state)
    const result = run(context)
    const event =
      origin.kind === "method"
        ? { kind: "handled" as const, ...describeInvocation(eventLog, origin.method, context) }
        : origin
    const directives = flattenStep(result).map(getDirectiveKind)
    eventLog.handled({ ...event, directives })
    if (directives.includes("update")) eventLog.markStateChanged(spec.name)
    return result
  })
  const { stateful } = wrapped
  const evolve = stateful?.evolve
  if (evolve === undefined) return wrapped
  const recorded: typeof evolve = (state, record) => {
    evolve(state, record)
    eventLog.markStateChanged(spec.name)
  }
  return { ...wrapped, stateful: { ...stateful, evolve: recorded } }
}

/**
 * The fields of a handler's context that identify the call or protocol instance being handled. All
 * are optional, because different kinds of handler receive different fields.
 */
interface Context {
  readonly call?: { readonly session: Uint8Array; readonly index: number }
  readonly laneKey?: string
  readonly index?: number
  readonly round?: number
  readonly author?: number
  readonly message?: unknown
  readonly votes?: { readonly author: number; readonly value: unknown }
}

const describeInvocation = (
  eventLog: ReplicaEventRecorder,
  spec: MethodSpec,
  { call, laneKey = "", index, round, author, message, votes }: Context
): EventDetails & { readonly author?: number; readonly value?: Json } => {
  const { fullName: method, nested } = spec
  const { lane } = getPhaseSpec(spec)
  const voteAuthor = author ?? votes?.author
  return {
    ...(lane !== undefined && { lane: laneKey }),
    ...(lane === undefined && call && eventLog.getPosition(decodeLane(call.session), call.index)),
    ...(index !== undefined && { index }),
    method,
    ...(round !== undefined &&
      describeRound(nested, { lane: laneKey, index: index!, round }, eventLog.system)),
    ...(voteAuthor !== undefined && {
      author: voteAuthor,
      value: toBoundedJson(votes === undefined || author !== undefined ? message : votes.value)
    })
  }
}

const getDirectiveKind = (directive: unknown): string => {
  const kind = (directive as { readonly kind?: unknown } | undefined)?.kind
  return typeof kind === "string" ? kind : "effect"
}
