/**
 * Wraps a protocol: its handlers, hooks and timers record their directives in the event log, and
 * its state is recorded when it changes.
 */

import { wrapHandlers } from "../server/handlers/wrapHandlers.ts"
import type { AnyHandler, MethodSpec, ProtocolSpec } from "../server/types/protocol.ts"
import { laneOfBytes } from "../wire/messages/laneKey.ts"
import type { About } from "./eventLog.ts"
import type { NodeEvents } from "./eventRecorders.ts"
import { type Json, jsonOf } from "./json.ts"

export const recordHandlers = (spec: ProtocolSpec, eventLog: NodeEvents): ProtocolSpec => {
  const wrapped = wrapHandlers(spec, (run, of) => (context) => {
    eventLog.runs(spec.name, () => context.state)
    const result = run(context)
    const about =
      of.kind === "method"
        ? { kind: "handled" as const, ...aboutOf(eventLog, of.method, context) }
        : of
    const { directives } = directivesOf(result)
    eventLog.handled({ ...about, directives })
    if (directives.includes("set")) eventLog.evolved(spec.name)
    return result
  })
  const { stateful } = wrapped
  const evolve = stateful?.evolve
  if (evolve === undefined) return wrapped
  const recorded: typeof evolve = (state, record) => {
    evolve(state, record)
    eventLog.evolved(spec.name)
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

const aboutOf = (
  eventLog: NodeEvents,
  { call: kind, fullName: method, handler }: MethodSpec,
  { call, index, round, author, message, votes }: Context
): About & { readonly author?: number; readonly value?: Json } => {
  const lane = kind === "phase" ? laneOf(handler) : undefined
  const by = author ?? votes?.author
  return {
    ...(lane !== undefined && { lane }),
    ...(lane === undefined && call && eventLog.at(laneOfBytes(call.session), call.index)),
    ...(index !== undefined && { index }),
    method,
    ...(round !== undefined && { round }),
    ...(by !== undefined && {
      author: by,
      value: jsonOf(votes === undefined || author !== undefined ? message : votes.value)
    })
  }
}

const laneOf = (handler: AnyHandler): string | undefined =>
  typeof handler === "function" ? undefined : handler.lane

const directivesOf = (result: unknown): { readonly directives: ReadonlyArray<string> } => {
  const list: ReadonlyArray<unknown> = Array.isArray(result) ? result : [result]
  return { directives: list.map(kindOf) }
}
const kindOf = (directive: unknown): string => {
  const kind = (directive as { readonly kind?: unknown } | undefined)?.kind
  return typeof kind === "string" ? kind : "effect"
}
