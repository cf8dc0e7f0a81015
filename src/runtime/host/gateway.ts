/**
 * Serves calls that arrive as unary RPCs instead of over a link. There are two kinds of caller:
 *
 * - A Quorate client on the unary transport contacts each node itself. It sends its own call IDs,
 *   which consist of a session and an index. The engine addresses replies to a route, which
 *   normally stands for a client's link, so the gateway opens a temporary route for each such call.
 * - A standard gRPC or Connect client, also called an *anonymous* client, knows nothing about
 *   sessions or quorums. The gateway makes the call on its behalf, as a client of the node's own
 *   group, and returns the combined result.
 */
import * as Exit from "effect/Exit"
import { NO_BYTES } from "../../base/bytes.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { tookEffect } from "../../client/callOutcome.ts"
import type { FailedCall } from "../../client/callTypes.ts"
import { checkHello } from "../../link/checkHello.ts"
import { first, matching, type Policy } from "../../quorum/Policy.ts"
import type { ReplicaEndpoint } from "../../server/endpoint.ts"
import { getAddressIdentity } from "../../server/engine/calls/sessions.ts"
import type { MethodSpec } from "../../server/engine/types/protocol.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { getMethodId, type Request } from "../../wire/messages/message.ts"
import { checkUnaryAccess, type UnaryEntry } from "../group/hostIdentity.ts"
import type { Observers } from "../telemetry/attachObservers.ts"
import { traceIncoming } from "../telemetry/spans.ts"
import {
  makeUnaryError,
  type UnaryCall,
  type UnaryHandler,
  type UnaryIds,
  type UnaryReply
} from "../transport/Transport.ts"
import type { HostBindingOptions } from "./hostBinding.ts"
import type { ReplicaClient } from "./replicaClient.ts"

export interface GatewayOptions
  extends Pick<HostBindingOptions, "group" | "self" | "limits" | "protocols"> {
  readonly node: Pick<
    ReplicaEndpoint,
    | "makeHello"
    | "notReadyReason"
    | "handleOneWay"
    | "openRoute"
    | "handleClientMessage"
    | "closeRoute"
  >
  /** Makes calls on behalf of standard gRPC and Connect clients. */
  readonly client: ReplicaClient
  readonly observers: Observers
}
type ReplyCallback = (reply: UnaryReply) => void

/** Replies immediately, and returns a cancel function that does nothing. */
const replyNow = (reply: UnaryReply, done: ReplyCallback): (() => void) => {
  done(reply)
  return () => {}
}

export class Gateway {
  private readonly options: GatewayOptions
  private readonly methods = new Map<string, MethodSpec>()
  private readonly selfTargets: ReadonlyArray<NodeId>
  private closed = false
  private isDraining = false
  /** The open streams of anonymous clients. See `UnaryCall.stream`. */
  private readonly streams = new Set<AbortSignal>()
  /** The number of pending anonymous calls, by the network address of the caller. */
  private readonly anonymousCalls = new Map<string, number>()
  /** The callbacks of the pending calls that have their own IDs, which `close` must fail. */
  private readonly pendingCalls = new Set<ReplyCallback>()

  constructor(options: GatewayOptions) {
    this.options = options
    this.selfTargets = [options.self]
    for (const { methods } of options.protocols) {
      for (const method of methods) this.methods.set(method.fullName, method)
    }
  }

  /** See {@link UnaryHandler.unary}. */
  call(call: UnaryCall, done: ReplyCallback): ReturnType<UnaryHandler["unary"]> {
    // Check access first, so that a rejected caller cannot discover which methods exist.
    const problem = checkUnaryAccess(this.options.group, getEntry(call))
    if (problem !== undefined) return replyNow(makeUnaryError("unauthenticated", problem), done)
    const method = this.methods.get(call.method)
    if (method === undefined) {
      return replyNow(makeUnaryError("unimplemented", `unknown method ${call.method}`), done)
    }
    const rejection = this.validateCall(call, method)
    if (rejection !== undefined) return replyNow(rejection, done)
    if (call.ids === "oneWay") {
      const { body, metadata } = call
      const message = { kind: "oneWay", method: getMethodId(call.method), body, metadata } as const
      this.options.node.handleOneWay(message, getAddressIdentity(call.address))
      return replyNow({ body: NO_BYTES }, done)
    }
    if (call.ids !== undefined) return this.callWithIds(call, call.ids, method, done)
    return this.callAnonymously(call, method, done)
  }

  private validateCall(call: UnaryCall, method: MethodSpec): UnaryReply | undefined {
    const { group } = this.options
    if (method.call === "phase") {
      const detail = `${call.method} is a PHASE method, which only group members can send`
      return makeUnaryError("unimplemented", detail)
    }
    const isOpenStream = call.stream !== undefined && this.streams.has(call.stream)
    if (this.closed || (this.isDraining && call.ids === undefined && !isOpenStream))
      return makeUnaryError("not_ready", "node is shutting down")
    if (method.signed === true && call.ids === undefined) {
      const problem = `${call.method} requires a signed request, but this client has no key`
      return makeUnaryError("unauthenticated", `${problem}; use a Quorate client`)
    }
    const [metadataBytes, { metadataBytesMax }] = [call.metadata?.length ?? 0, this.options.limits]
    if (metadataBytes > metadataBytesMax) {
      const detail = `metadata is too large: ${metadataBytes} bytes (limit: ${metadataBytesMax})`
      return makeUnaryError("invalid_argument", detail)
    }
    const hasCallIds = call.ids !== undefined && call.ids !== "oneWay"
    return hasCallIds && group.epoch > 1 ? makeUnaryError("wrong_group", LATER_EPOCH) : undefined
  }

  /** Handles the handshake with which a Quorate client on the unary transport starts. */
  exchangeHello(peerHello: Hello): Hello | Goodbye {
    const problem = checkUnaryAccess(this.options.group, "unary transport")
    if (problem !== undefined) return { code: "unauthenticated", detail: problem }
    if (this.closed) return { code: "not_ready", detail: "node is shutting down" }
    const notReady = this.options.node.notReadyReason
    if (notReady !== undefined) return notReady
    const localHello = this.options.node.makeHello()
    if (this.options.group.epoch > 1) return { code: "wrong_group", detail: LATER_EPOCH }
    return checkHello(localHello, peerHello) ?? { ...localHello, version: peerHello.version }
  }

  /** Rejects new anonymous calls from now on, but lets pending calls and open streams continue. */
  startDraining(): void {
    this.isDraining = true
  }

  /** Whether any anonymous call or stream has yet to end. */
  get hasAnonymousCalls(): boolean {
    return !this.closed && this.anonymousCalls.size + this.streams.size > 0
  }

  close(): void {
    this.closed = true
    for (const done of [...this.pendingCalls])
      done(makeUnaryError("not_ready", "node is shutting down"))
  }

  private callWithIds(
    call: UnaryCall,
    ids: UnaryIds,
    method: MethodSpec,
    done: ReplyCallback
  ): ReturnType<UnaryHandler["unary"]> {
    const { node } = this.options
    const id = getMethodId(method.fullName)
    const { session, index, ackedBelow, proof } = ids
    const { address, body, deadlineMs } = call
    const end = (reply: UnaryReply): void => {
      if (!this.pendingCalls.delete(end)) return
      node.closeRoute(route)
      done(reply)
    }
    const route = node.openRoute({
      // An HTTP call has only one response. Skip tentative replies and notices of an upcoming
      // membership change, both of which are followed by the final reply.
      send: (reply) => reply.tentative || reply.code === "epoch_closing" || end(reply)
    })
    this.pendingCalls.add(end)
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
    node.handleClientMessage(route, request, getAddressIdentity(address))
    return (reason = "canceled") => {
      if (!this.pendingCalls.delete(end)) return
      if (reason === "canceled") node.handleClientMessage(route, { kind: "cancel", session, index })
      node.closeRoute(route)
    }
  }

  private trackStream(stream: AbortSignal): void {
    if (stream.aborted || this.streams.has(stream)) return
    this.streams.add(stream)
    stream.addEventListener("abort", () => this.streams.delete(stream), { once: true })
  }

  private callAnonymously(call: UnaryCall, method: MethodSpec, done: ReplyCallback): () => void {
    const { group, client, limits, observers } = this.options
    const { tracer, sampleRate } = observers
    const span = traceIncoming(tracer, sampleRate, method.fullName, call.trace)
    const isBroadcast = method.call === "multiparty" || method.call === "multicast"
    const caller = getAddressIdentity(call.address)
    const pendingCount = this.anonymousCalls.get(caller) ?? 0
    this.anonymousCalls.set(caller, pendingCount + 1)
    if (call.stream !== undefined) this.trackStream(call.stream)
    let isPending = true
    const finish = (exit: Exit.Exit<void, ErrorCode>): void => {
      if (!isPending) return
      isPending = false
      span?.end(exit)
      const remaining = this.anonymousCalls.get(caller)! - 1
      if (remaining > 0) this.anonymousCalls.set(caller, remaining)
      else this.anonymousCalls.delete(caller)
    }
    let status: Uint8Array | undefined
    const cancel = client.start<Uint8Array, Uint8Array>({
      name: method.fullName,
      method: getMethodId(method.fullName),
      call: method.call,
      // All anonymous clients share sessions, and a session limits how far new calls may run ahead
      // of its oldest pending call. One slow call could therefore block every other caller. Long
      // polls use separate sessions, so the excess calls of a heavy caller are marked as such too.
      isLongPoll:
        method.isLongPoll === true || (!isBroadcast && pendingCount >= SHARED_SESSION_CALLS_MAX),
      signed: method.signed === true,
      body: () => call.body,
      trace: span?.context,
      metadata: call.metadata,
      caller: caller || undefined,
      identity: call.mounted && { by: this.options.self, values: call.mounted.identity },
      targets: isBroadcast ? group.system.members : this.selfTargets,
      decode: (body) => body,
      policy: isBroadcast ? matchingBodies : firstReply,
      // Only a faulty node would add a status to a successful multiparty reply.
      onReply: isBroadcast ? undefined : (_node, _body, sent) => (status = sent),
      omitsDeadline: !isBroadcast && call.deadlineMs === 0,
      timeoutMs: Math.min(call.deadlineMs || limits.callTimeoutMsMax, limits.callTimeoutMsMax),
      done: (outcome) => {
        // Shutdown closes the client, which cancels its calls. That code would blame the caller.
        const isCutOff = this.closed && !outcome.ok && outcome.code === "canceled"
        const result = isCutOff ? { ...outcome, ...CUT_OFF } : outcome
        finish(result.ok ? Exit.void : Exit.fail(result.code))
        done(result.ok ? { body: result.value ?? NO_BYTES, status } : toUnaryError(result))
      }
    })
    return () => {
      finish(CANCELED)
      cancel()
    }
  }
}

const getEntry = ({ ids, mounted }: UnaryCall): UnaryEntry => {
  if (ids !== undefined) return "unary transport"
  return mounted === undefined ? "own port" : "mounted route"
}

/** The number of pending calls from one address beyond which its calls use separate sessions. */
const SHARED_SESSION_CALLS_MAX = 64

const CANCELED = Exit.fail<ErrorCode>("canceled")
const CUT_OFF = { code: "unavailable", detail: "node is shutting down" } as const

const LATER_EPOCH =
  'transport "unary" is not supported after a membership change; use transport "http2"'

const matchingBodies: Policy<Uint8Array, Uint8Array> = matching((body) => body)
const firstReply: Policy<Uint8Array, Uint8Array> = first()

const toUnaryError = (result: FailedCall): UnaryReply => {
  const { code, detail, status, outcomes, received, needed } = result
  const nodes = outcomes.map((it) => `node ${it.node} ${it.detail ?? it.code ?? it.outcome}`)
  const progress = { tookEffect: tookEffect(outcomes), needed, received }
  return { ...makeUnaryError(code, detail ?? nodes.join("; ")), status, progress }
}
