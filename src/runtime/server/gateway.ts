/**
 * Handles calls that come outside links. Quorate's clients on the unary transport send the ids of
 * their calls. For plain clients, the node makes the call itself, as a client of its own group.
 */
import * as Exit from "effect/Exit"
import { NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { effectText } from "../../client/callOutcome.ts"
import type { CallResult } from "../../client/callTypes.ts"
import { checkHello } from "../../link/checkHello.ts"
import { first, matching, type Policy } from "../../quorum/Policy.ts"
import type { GroupNode } from "../../replica/endpoint.ts"
import { clientsAt } from "../../server/sessions.ts"
import type { MethodSpec } from "../../server/types/protocol.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { methodId, type Request } from "../../wire/messages/message.ts"
import { unlinkedProblem } from "../group/hostIdentity.ts"
import type { Observers } from "../telemetry/attachObservers.ts"
import { traceIncoming } from "../telemetry/spans.ts"
import {
  type Calls,
  refusal,
  type UnaryCall,
  type UnaryIds,
  type UnaryReply
} from "../transport/Transport.ts"
import type { HostedNodeOptions } from "./hostBinding.ts"
import type { NodeClient } from "./localClient.ts"

export interface GatewayOptions
  extends Pick<HostedNodeOptions, "group" | "self" | "limits" | "protocols"> {
  readonly node: Pick<
    GroupNode,
    "hello" | "starting" | "oneWay" | "openRoute" | "fromRoute" | "closeRoute"
  >
  /** Makes the calls of plain clients. */
  readonly client: NodeClient
  readonly observers: Observers
}
type Done = (reply: UnaryReply) => void

/** Answers at once. Nothing is left to cancel. */
const answer = (reply: UnaryReply, done: Done): (() => void) => {
  done(reply)
  return () => {}
}

export class Gateway {
  private readonly options: GatewayOptions
  private readonly methods = new Map<string, MethodSpec>()
  private readonly here: ReadonlyArray<NodeId>
  private closed = false
  /** Numbers of open calls of plain clients, by their names for quotas. */
  private readonly plain = new Map<string, number>()
  /** Ends each open call that came with its ids, for when the node stops. */
  private readonly open = new Set<Done>()

  constructor(options: GatewayOptions) {
    this.options = options
    this.here = [options.self]
    for (const { methods } of options.protocols) {
      for (const method of methods) this.methods.set(method.fullName, method)
    }
  }

  /** See {@link Calls.unary}. */
  call(call: UnaryCall, done: Done): ReturnType<Calls["unary"]> {
    // Admission comes first, so that a rejected caller learns nothing about the node.
    const problem = unlinkedProblem(this.options.group, call.ids === undefined)
    if (problem !== undefined) return answer(refusal("unauthenticated", problem), done)
    const method = this.methods.get(call.method)
    if (method === undefined) {
      return answer(refusal("unknown_method", `${call.method} is not a method of this node`), done)
    }
    const refused = this.refusalOf(call, method)
    if (refused !== undefined) return answer(refused, done)
    if (call.ids === "oneWay") {
      const { body, metadata } = call
      const message = { kind: "oneWay", method: methodId(call.method), body, metadata } as const
      this.options.node.oneWay(message, clientsAt(call.address))
      return answer({ body: NO_BYTES }, done)
    }
    if (call.ids !== undefined) return this.callWithIds(call, call.ids, method, done)
    return this.callForPlainClient(call, method, done)
  }

  private refusalOf(call: UnaryCall, method: MethodSpec): UnaryReply | undefined {
    const { group } = this.options
    if (method.call === "phase") {
      const detail = `${call.method} is a phase: only members send it, over their links`
      return refusal("unknown_method", detail)
    }
    if (this.closed) return refusal("not_ready", "the node stops")
    if (method.signed === true && call.ids === undefined) {
      const what = `${call.method} takes only what its client has signed, and this one has no key`
      return refusal("unauthenticated", `${what}: call with a client of Quorate`)
    }
    const isNumbered = call.ids !== undefined && call.ids !== "oneWay"
    return isNumbered && group.epoch > 1 ? refusal("wrong_group", LATER_EPOCH) : undefined
  }

  /** Answers the first call of a client on the unary transport. */
  greet(theirs: Hello): Hello | Goodbye {
    const problem = unlinkedProblem(this.options.group, false)
    if (problem !== undefined) return { code: "unauthenticated", detail: problem }
    if (this.closed) return { code: "not_ready", detail: "the node stops" }
    const starting = this.options.node.starting
    if (starting !== undefined) return starting
    const ours = this.options.node.hello()
    if (this.options.group.epoch > 1) return { code: "wrong_group", detail: LATER_EPOCH }
    return checkHello(ours, theirs) ?? { ...ours, version: theirs.version }
  }

  close(): void {
    this.closed = true
    for (const done of [...this.open]) done(refusal("not_ready", "the node stops"))
  }

  private callWithIds(
    call: UnaryCall,
    ids: UnaryIds,
    method: MethodSpec,
    done: Done
  ): ReturnType<Calls["unary"]> {
    const { node } = this.options
    const id = methodId(method.fullName)
    const { session, index, ackedBelow, proof } = ids
    const { address, body, deadlineMs } = call
    const end = (reply: UnaryReply): void => {
      if (!this.open.delete(end)) return
      node.closeRoute(route)
      done(reply)
    }
    const route = node.openRoute({
      // An HTTP call has one response: the final reply.
      send: (reply) => reply.tentative || reply.code === "epoch_closing" || end(reply)
    })
    this.open.add(end)
    const request: Request = {
      kind: "request",
      session,
      index,
      ackedBelow,
      method: id,
      deadlineMs,
      body,
      ...(proof && { proof }),
      ...(call.trace && { trace: call.trace }),
      ...(call.metadata && { metadata: call.metadata })
    }
    node.fromRoute(route, request, clientsAt(address))
    return (why = "cancelled") => {
      if (!this.open.delete(end)) return
      if (why === "cancelled") node.fromRoute(route, { kind: "cancel", session, index })
      node.closeRoute(route)
    }
  }

  private callForPlainClient(call: UnaryCall, method: MethodSpec, done: Done): () => void {
    const { group, client, limits, observers } = this.options
    const { tracer, sampleRate } = observers
    const span = traceIncoming(tracer, sampleRate, method.fullName, call.trace)
    const everywhere = method.call === "multiparty" || method.call === "multicast"
    const caller = clientsAt(call.address)
    const own = this.plain.get(caller) ?? 0
    this.plain.set(caller, own + 1)
    let isOpen = true
    const ended = (): void => {
      if (!isOpen) return
      isOpen = false
      const left = this.plain.get(caller)! - 1
      if (left > 0) this.plain.set(caller, left)
      else this.plain.delete(caller)
    }
    const cancel = client.start<Uint8Array, Uint8Array>({
      name: method.fullName,
      method: methodId(method.fullName),
      call: method.call,
      // Plain clients share sessions, whose windows close while many calls wait for news.
      waits: method.waits === true || (!everywhere && own >= CALLS_MANY),
      signed: method.signed === true,
      body: () => call.body,
      trace: span?.context,
      metadata: call.metadata,
      caller: caller || undefined,
      targets: everywhere ? group.system.members : this.here,
      decode: (body) => body,
      policy: everywhere ? agreed : anybody,
      deadlineMs: Math.min(call.deadlineMs || limits.callTimeoutMs, limits.callTimeoutMsMax),
      done: (result) => {
        ended()
        span?.end(result.ok ? Exit.void : Exit.fail(result.code))
        done(replyOf(result))
      }
    })
    return () => {
      ended()
      cancel()
    }
  }
}

/** Plain clients at one address with more open calls have sessions apart from the others. */
const CALLS_MANY = 64

const LATER_EPOCH = "the group's members have changed since its first epoch: call over links"

const agreed: Policy<Uint8Array, Uint8Array> = matching((body) => body)
const anybody: Policy<Uint8Array, Uint8Array> = first()

const replyOf = (result: CallResult<Uint8Array>): UnaryReply => {
  if (result.ok) return { body: result.answer ?? NO_BYTES }
  const { code, detail, outcomes, got, needed } = result
  const nodes = outcomes.map((it) => `node ${it.node} ${it.detail ?? it.code ?? it.outcome}`)
  const what = detail ?? `${got} of ${needed} replies; ${nodes.join("; ")}`
  return refusal(code, `${what}${effectText(outcomes)}`)
}
