/**
 * Wraps a protocol: its handlers, hooks and timers record their directives in the event log, and
 * its state is recorded when it changes.
 */

import { wrapHandlers } from "../server/handlers/wrapHandlers.ts"
import type { AnyHandler, MethodSpec, ProtocolSpec } from "../server/types/protocol.ts"
import { decodeLane } from "../wire/messages/laneKey.ts"
import type { EventDetails } from "./eventLog.ts"
import type { ReplicaEventRecorder } from "./eventRecorders.ts"
import { type Json, toBoundedJson } from "./json.ts"

export const recordHandlers = (
  spec: ProtocolSpec,
  eventLog: ReplicaEventRecorder
): ProtocolSpec => {
  const wrapped = wrapHandlers(spec, (run, of) => (context) => {
    eventLog.trackState(spec.name, () => context.state)
    const result = run(context)
    const about =
      of.kind === "method"
        ? { kind: "handled" as const, ...describeInvocation(eventLog, of.method, context) }
        : of
    const { directives } = listDirectives(result)
    eventLog.handled({ ...about, directives })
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

/** The fields that tell a handler's call or instance; each kind of context has some. */
interface Context {
  readonly call?: { readonly session: Uint8Array; readonly index: number }
  readonly index?: number
  readonly round?: number
  readonly author?: number
  readonly message?: unknown
  readonly votes?: { readonly author: number; readonly value: unknown }
}

const describeInvocation = (
  eventLog: ReplicaEventRecorder,
  { call: kind, fullName: method, handler }: MethodSpec,
  { call, index, round, author, message, votes }: Context
): EventDetails & { readonly author?: number; readonly value?: Json } => {
  const lane = kind === "phase" ? getLane(handler) : undefined
  const by = author ?? votes?.author
  return {
    ...(lane !== undefined && { lane }),
    ...(lane === undefined && call && eventLog.getPosition(decodeLane(call.session), call.index)),
    ...(index !== undefined && { index }),
    method,
    ...(round !== undefined && { round }),
    ...(by !== undefined && {
      author: by,
      value: toBoundedJson(votes === undefined || author !== undefined ? message : votes.value)
    })
  }
}

const getLane = (handler: AnyHandler): string | undefined =>
  typeof handler === "function" ? undefined : handler.lane

const listDirectives = (result: unknown): { readonly directives: ReadonlyArray<string> } => {
  const list: ReadonlyArray<unknown> = Array.isArray(result) ? result : [result]
  return { directives: list.map(getDirectiveKind) }
}
const getDirectiveKind = (directive: unknown): string => {
  const kind = (directive as { readonly kind?: unknown } | undefined)?.kind
  return typeof kind === "string" ? kind : "effect"
}
