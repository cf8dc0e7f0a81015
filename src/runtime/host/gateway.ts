/**
 * Serves standard gRPC and Connect clients, also called *anonymous* clients, which know nothing
 * about sessions or quorums. The gateway makes each call on the client's behalf, as a client of the
 * node's own group, and returns the combined result.
 */

import * as Exit from "effect/Exit"
import { NO_BYTES } from "../../base/bytes.ts"
import { getAddressIdentity } from "../../base/clientNames.ts"
import { mark } from "../../base/coverageMark.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import { type Memory, type MemoryKind, OVERHEAD } from "../../base/memory.ts"
import { METADATA_BYTES_MAX } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { isThenable } from "../../base/realm.ts"
import { tookEffect } from "../../client/callOutcome.ts"
import type { CallResult, FailedCall } from "../../client/callTypes.ts"
import type { Group } from "../../group/Group.ts"
import { checkUnaryAccess } from "../../group/hostIdentity.ts"
import { first, type Policy } from "../../quorum/Policy.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { STOPPING } from "../../server/endpoint.ts"
import type { MethodSpec } from "../../server/engine/types/protocol.ts"
import type { CoreOptions } from "../../server/node.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { CALL_TIMEOUT_MS_MAX, getMethodId } from "../../wire/messages/message.ts"
import { getPreciseMs, type Observers } from "../telemetry/attachObservers.ts"
import { traceIncoming } from "../telemetry/spans.ts"
import {
  makeUnaryError,
  type UnaryCall,
  type UnaryError,
  type UnaryReply
} from "../transport/Transport.ts"
import { RelayedCall, type RelayedResult, withReadQuorum } from "./relayedCall.ts"
import type { ReplicaClient } from "./replicaClient.ts"

export interface GatewayOptions extends Pick<CoreOptions, "self" | "protocols"> {
  readonly group: Group["Service"]
  /** Makes calls on behalf of standard gRPC and Connect clients. */
  readonly client: ReplicaClient
  readonly memory: Memory
  readonly observers: Observers
  /** Reports an exception in a method's `combine` function, which the caller must not see. */
  readonly onCombineThrew: (method: string, thrown: unknown) => void
}
type ReplyCallback = (reply: UnaryReply) => void

export class Gateway {
  private readonly options: GatewayOptions
  private readonly methods = new Map<string, MethodSpec>()
  /** The quorums that each `QUORUM` method waits for. */
  private readonly readSystems = new Map<MethodSpec, QuorumSystem>()
  private readonly selfTargets: ReadonlyArray<NodeId>
  /** Why the gateway has closed, once it has. */
  private goodbye: Goodbye | undefined
  private isDraining = false
  /** The open streams of anonymous clients. See `UnaryCall.stream`. */
  private readonly streams = new Set<AbortSignal>()
  /** The number of pending anonymous calls, by the network address of the caller. */
  private readonly anonymousCalls = new Map<string, number>()
  /** The pending calls that need a quorum, each with a function that fails it. */
  private readonly relayed = new Map<RelayedCall, (failure: FailedCall) => void>()

  constructor(options: GatewayOptions) {
    this.options = options
    this.selfTargets = [options.self]
    for (const protocol of options.protocols) {
      const system = withReadQuorum(options.group.system, protocol)
      for (const method of protocol.methods) {
        this.methods.set(method.fullName, method)
        if (method.call === "quorum") this.readSystems.set(method, system)
      }
    }
  }

  /** See `UnaryHandler.unary`. */
  call(call: UnaryCall, done: ReplyCallback): () => void {
    const rejection = this.check(call) ?? this.admit(call, this.methods.get(call.method)!)
    if (rejection === undefined)
      return this.callAnonymously(call, this.methods.get(call.method)!, done)
    done(rejection)
    return () => {}
  }

  /** Returns the error with which the call is rejected, which never depends on its body. */
  check(call: Omit<UnaryCall, "body" | "deadlineMs">): UnaryError | undefined {
    // Check access first, so that a rejected caller cannot discover which methods exist.
    const entry = call.mounted === undefined ? "own port" : "mounted route"
    const denial = checkUnaryAccess(this.options.group, entry)
    if (denial !== undefined) return makeUnaryError("unauthenticated", denial)
    const method = this.methods.get(call.method)
    if (method === undefined)
      return makeUnaryError("unimplemented", `unknown method ${call.method}`)
    if (method.call === "phase") {
      const detail = `${call.method} is a PHASE method, which only group members can send`
      return makeUnaryError("unimplemented", detail)
    }
    const isOpenStream = call.stream !== undefined && this.streams.has(call.stream)
    const refusal = this.goodbye ?? (this.isDraining && !isOpenStream ? STOPPING : undefined)
    if (refusal !== undefined) return makeUnaryError(refusal.code, refusal.detail)
    if (method.signed === true) {
      const problem = `${call.method} requires a signed request, but this client has no key`
      return makeUnaryError("unauthenticated", `${problem}; use a Quorate client`)
    }
    if (method.call === "quorum" && call.stream !== undefined && call.isSingleNode !== true) {
      const problem = `${call.method} returns one stream per node, which cannot be combined`
      return makeUnaryError("unimplemented", `${problem}; send "Quorate-Single-Node: true"`)
    }
    const metadataBytes = call.metadata?.length ?? 0
    if (metadataBytes > METADATA_BYTES_MAX) {
      const detail = `metadata is too large: ${metadataBytes} bytes (limit: ${METADATA_BYTES_MAX})`
      return makeUnaryError("invalid_argument", detail)
    }
    return undefined
  }

  /** Fails the calls that lack a reachable quorum. Their deadline may be an hour away. */
  tick(nowMs: number): void {
    if (this.relayed.size === 0) return
    const peers = this.options.client.nodes()
    for (const [call, fail] of this.relayed) {
      const failure = call.checkReachable(peers, nowMs)
      if (failure !== undefined) fail(failure)
    }
  }

  /** Rejects new anonymous calls from now on, but lets pending calls and open streams continue. */
  startDraining(): void {
    this.isDraining = true
  }

  /** Whether any anonymous call or stream has yet to end. */
  get hasAnonymousCalls(): boolean {
    return this.goodbye === undefined && this.anonymousCalls.size + this.streams.size > 0
  }

  close(goodbye: Goodbye): void {
    this.goodbye ??= goodbye
  }

  /** Applies the rule of memory.ts. The engine then treats the call as work that has started. */
  private admit(call: UnaryCall, method: MethodSpec): UnaryError | undefined {
    const { memory } = this.options
    const caller = getAddressIdentity(call.address)
    const { kind, bytes } = getCharge(call, method)
    const fits =
      method.continuesStream?.(call.body) === true
        ? memory.admit(caller, "freeing", bytes)
        : (kind === "calls" || memory.admit(caller, "waiting", bytes)) &&
          memory.admit(caller, "new", bytes)
    return fits ? undefined : makeUnaryError("resource_exhausted", memory.explain(caller))
  }

  private trackStream(stream: AbortSignal): void {
    if (stream.aborted || this.streams.has(stream)) return
    this.streams.add(stream)
    stream.addEventListener("abort", () => this.streams.delete(stream), { once: true })
  }

  private callAnonymously(call: UnaryCall, method: MethodSpec, done: ReplyCallback): () => void {
    const { group, client, memory, observers } = this.options
    mark("feature: standard clients")
    const { tracer, sampleRate } = observers
    const span = traceIncoming(tracer, sampleRate, method.fullName, call.trace)
    const isBroadcast = method.call === "multiparty" || method.call === "multicast"
    const needsQuorum =
      method.call === "multiparty" || (method.call === "quorum" && call.isSingleNode !== true)
    let relayed: RelayedCall | undefined
    let cancel: () => void
    let attempts = 0
    let retryTimer: ReturnType<typeof setTimeout> | undefined
    const caller = getAddressIdentity(call.address)
    const { kind, bytes } = getCharge(call, method)
    memory.charge(caller, kind, bytes)
    const pendingCount = this.anonymousCalls.get(caller) ?? 0
    this.anonymousCalls.set(caller, pendingCount + 1)
    if (call.stream !== undefined) this.trackStream(call.stream)
    let isPending = true
    const finish = (exit: Exit.Exit<void, ErrorCode>): void => {
      if (!isPending) return
      isPending = false
      memory.charge(caller, kind, -bytes)
      clearTimeout(retryTimer)
      span?.end(exit)
      if (relayed !== undefined) this.relayed.delete(relayed)
      const remaining = this.anonymousCalls.get(caller)! - 1
      if (remaining > 0) this.anonymousCalls.set(caller, remaining)
      else this.anonymousCalls.delete(caller)
    }
    // A concurrent write makes the replies to a read differ. The remaining members may never
    // reply, so they have only until the next attempt to complete a matching quorum.
    const scheduleRetry = (): boolean => {
      if (!isPending || method.readOnly !== true || attempts >= READ_ATTEMPTS_MAX) return false
      retryTimer ??= setTimeout(() => {
        retryTimer = undefined
        this.relayed.delete(relayed!)
        cancel()
        start(Math.max(1, Math.floor(endMs - getPreciseMs())))
      }, attempts ** 2)
      return true
    }
    let status: Uint8Array | undefined
    const respond = (outcome: CallResult<RelayedResult>): void => {
      const lacksQuorum = !outcome.ok && outcome.code === "unavailable"
      if (lacksQuorum && relayed?.describeDisagreement(outcome) && scheduleRetry()) return
      // Closing the gateway's client cancels its calls, but that code would blame the caller.
      const cutOff = !outcome.ok && outcome.code === "canceled" && this.goodbye
      const reply = outcome.ok
        ? { ...this.combine(method, outcome.value), status: relayed?.getStatus() ?? status }
        : toUnaryError(cutOff ? { ...outcome, ...toCutOff(cutOff) } : outcome, relayed)
      finish(reply.code === undefined ? Exit.void : Exit.fail(reply.code))
      done(reply)
    }
    const start = (timeoutMs: number): void => {
      attempts++
      if (needsQuorum) {
        const system = this.readSystems.get(method) ?? group.system
        relayed = new RelayedCall(method, system, scheduleRetry)
        this.relayed.set(relayed, (failure) => {
          cancel()
          respond(failure)
        })
      }
      cancel = client.start<Uint8Array, RelayedResult>({
        name: method.fullName,
        method: getMethodId(method.fullName),
        call: method.call,
        // All anonymous clients share sessions, and a session limits how far new calls may run
        // ahead of its oldest pending call. One slow call could therefore block every other caller.
        // Long polls use separate sessions, so a heavy caller's excess calls are marked as such.
        isLongPoll:
          method.isLongPoll === true || (!isBroadcast && pendingCount >= SHARED_SESSION_CALLS_MAX),
        signed: method.signed === true,
        body: () => call.body,
        trace: span?.context,
        metadata: call.metadata,
        caller,
        identity: call.mounted && { by: this.options.self, values: call.mounted.identity },
        targets: isBroadcast || needsQuorum ? group.system.members : this.selfTargets,
        decode: (body) => {
          // A Byzantine member's malformed reply must not count toward the combined quorum.
          if (relayed !== undefined && method.combine !== undefined) method.output.decode(body)
          return body
        },
        ...(relayed?.spec ?? { policy: firstReply, onReply: (_, __, sent) => (status = sent) }),
        omitsDeadline: !isBroadcast && call.deadlineMs === 0,
        timeoutMs,
        done: respond
      })
    }
    const totalMs = Math.min(call.deadlineMs || CALL_TIMEOUT_MS_MAX, CALL_TIMEOUT_MS_MAX)
    const endMs = getPreciseMs() + totalMs
    start(totalMs)
    return () => {
      finish(CANCELED)
      cancel()
    }
  }

  private combine(method: MethodSpec, result: RelayedResult = NO_BYTES): UnaryReply {
    if (result instanceof Uint8Array) return { body: result }
    const { output, fullName } = method
    try {
      const replies = result.map((it) => ({ from: it.from, message: output.decode(it.message) }))
      const combined = method.combine!(replies)
      if (!isThenable(combined)) return { body: output.encode(combined) }
      combined.then(undefined, () => {})
      throw new TypeError("the function returned a promise, but it must be synchronous")
    } catch (thrown) {
      this.options.onCombineThrew(fullName, thrown)
      return makeUnaryError("handler_threw", "failed to combine the replies; see the node's log")
    }
  }
}

/** Any read may turn out to wait. A body is kept as it arrived, decoded and encoded again. */
const getCharge = ({ body }: UnaryCall, { isLongPoll, readOnly }: MethodSpec) => {
  const kind: MemoryKind = isLongPoll === true ? "streams" : readOnly === true ? "reads" : "calls"
  return { kind, bytes: OVERHEAD.standardCall + 3 * body.length }
}

/** The number of pending calls from one address beyond which its calls use separate sessions. */
const SHARED_SESSION_CALLS_MAX = 64
/** The attempts at a read whose replies differ. Their delays add up to about ten seconds. */
const READ_ATTEMPTS_MAX = 32

const CANCELED = Exit.fail<ErrorCode>("canceled")
/** `not_ready` would promise that the call has had no effect. */
const toCutOff = ({ code, detail }: Goodbye) =>
  ({ code: code === "not_ready" ? "unavailable" : code, detail }) as const

const firstReply: Policy<Uint8Array, Uint8Array> = first()

const toUnaryError = (result: FailedCall, relayed: RelayedCall | undefined): UnaryReply => {
  const { code, detail, status, outcomes, received, needed } = result
  const nodes = outcomes.map((it) => `node ${it.node} ${it.detail ?? it.code ?? it.outcome}`)
  const progress = { tookEffect: tookEffect(outcomes), needed, received }
  const cause = code === "unavailable" ? relayed?.describeDisagreement(result) : undefined
  const ended = code === "epoch_ended" ? "a membership change has ended the epoch" : undefined
  const text = [cause ?? ended ?? [], detail ?? nodes].flat().join("; ")
  return { ...makeUnaryError(code, text), status, progress }
}
