/**
 * A simple reference model of the call table, for randomized tests. The oracle observes the table's
 * inputs and outgoing messages. It derives each call's expected status, and throws if the table
 * disagrees or sends a message that it should not.
 */
import type { NodeId } from "../../../src/base/NodeId.ts"
import type { CallResult } from "../../../src/client/callTypes.ts"
import type { QuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { getOpenedMs } from "../../../src/wire/messages/laneKey.ts"
import type { Cancel, ClientMessage, OneWay, Request } from "../../../src/wire/messages/message.ts"

export interface TrackedCall {
  readonly number: number
  readonly kind: "multiparty" | "quorum" | "rpc" | "multicast"
  readonly targets: ReadonlyArray<NodeId>
  readonly needed: number
  readonly dueMs: number
  readonly body: Uint8Array
  readonly replied: Set<NodeId>
  readonly failed: Set<NodeId>
  /** The subset of `failed` that has evicted the call's session. */
  readonly expired: Set<NodeId>
  /** The nodes whose replies were passed to the policy. */
  readonly counted: Array<NodeId>
  /** The call ID ("session/index") at each node. Key 0 holds an ID that all nodes share. */
  readonly names: Map<NodeId, string>
  /** For each node, the link that carried the last attempt, and whether the node rejected it. */
  readonly attempts: Map<NodeId, { link: number; refused: boolean }>
  /** For each node, the number of attempts that it may have executed. */
  readonly unclear: Map<NodeId, number>
  readonly repeated: Set<NodeId>
  canceled: boolean
  ends: number
  endedStep: number
  result: CallResult<unknown> | undefined
}

export interface OracleClient {
  readonly system: QuorumSystem
  readonly nowMs: number
  readonly links: ReadonlySet<NodeId>
}

const formatCallId = ({ session, index }: Request | Cancel): string => `${session}/${index}`

export class CallOracle {
  readonly calls: Array<TrackedCall> = []
  /** Identifies the current link to each node. */
  readonly link = new Map<NodeId, number>()
  /** The highest expiry watermark that the client has accepted for each node. */
  readonly expiryWatermarkMs = new Map<NodeId, number>()
  step = 0
  private readonly client: OracleClient
  private readonly window: number
  private readonly owner = new Map<string, string>()
  private readonly acknowledging = new Set<string>()

  constructor(client: OracleClient, window: number) {
    this.client = client
    this.window = window
  }

  open(): Array<TrackedCall> {
    return this.calls.filter((call) => this.expected(call) === "open")
  }

  /** Returns the status that the call should currently have. */
  expected(
    call: TrackedCall
  ): "open" | "canceled" | "ok" | "deadline_exceeded" | "outcome_unknown" | "failed" {
    if (call.canceled) return "canceled"
    if (call.replied.size >= call.needed) return "ok"
    const pending = call.targets.length - call.replied.size - call.failed.size
    if (call.replied.size + pending < call.needed) return "failed"
    const { size, quorum, oneCorrect } = this.client.system
    const forgotten = call.kind === "multiparty" && call.expired.size >= oneCorrect.sizeMin
    if (forgotten && size - call.expired.size < quorum.sizeMin) return "outcome_unknown"
    if (this.client.nowMs < call.dueMs) return "open"
    return forgotten ? "outcome_unknown" : "deadline_exceeded"
  }

  final(call: TrackedCall, node: NodeId): boolean {
    return call.replied.has(node) || call.failed.has(node)
  }

  called(call: TrackedCall, node: NodeId): string | undefined {
    return call.names.get(call.kind === "multiparty" ? 0 : node)
  }

  /** Returns whether `session_expired` from this node makes the call retry under a new ID. */
  renames(call: TrackedCall, node: NodeId, request: Request): boolean {
    if (call.kind === "multiparty" || call.repeated.has(node)) return false
    return getOpenedMs(request.session) <= (this.expiryWatermarkMs.get(node) ?? 0)
  }

  sent(to: NodeId, message: ClientMessage): void {
    this.must(this.client.links.has(to), "nothing is sent on a link that is down")
    if (message.kind === "request") this.request(to, message)
    else if (message.kind === "cancel") this.cancel(to, message)
    else this.oneWay(to, message)
  }

  private request(to: NodeId, request: Request): void {
    const call = this.calls.find(({ body }) => body === request.body)
    if (call === undefined) throw new Error("a request's body matches no call")
    const { index, ackedBelow, deadlineMs } = request
    this.must(call.kind !== "multicast" && call.targets.includes(to), "only targets are contacted")
    this.must(this.mayGo(call) && !this.final(call, to), "a finished call is not sent")
    this.must(deadlineMs >= 1 && deadlineMs <= call.dueMs, "the timeout is within the caller's")
    this.must(index >= ackedBelow && index < ackedBelow + this.window, "the index is in the window")
    this.name(call, to, formatCallId(request))
    const attempt = call.attempts.get(to)
    const link = this.link.get(to)!
    if (attempt !== undefined) {
      call.repeated.add(to)
      const isLost = attempt.link !== link || attempt.refused
      this.must(isLost || this.acknowledgesAbandoned(call, to, request), "a retry has a cause")
    }
    call.attempts.set(to, { link, refused: false })
    call.unclear.set(to, (call.unclear.get(to) ?? 0) + 1)
    for (const other of this.open()) {
      const name = this.called(other, to)
      if (!name?.startsWith(`${request.session}/`)) continue
      if (other.kind !== "multiparty" && this.final(other, to)) continue
      const below = Number(name.slice(request.session.length + 1)) < ackedBelow
      this.must(!below, "no pending call is acknowledged")
    }
  }

  /** A session's oldest call may be resent once, if an earlier call has ended without a result. */
  private acknowledgesAbandoned(call: TrackedCall, to: NodeId, request: Request): boolean {
    const key = `${call.number}@${to}`
    if (request.index !== request.ackedBelow || this.acknowledging.has(key)) return false
    this.acknowledging.add(key)
    return this.calls.some(
      (other) =>
        other.number < call.number &&
        other.names.get(0)?.startsWith(`${request.session}/`) === true &&
        this.expected(other) !== "ok"
    )
  }

  /** Checks that each ID belongs to a single call, and that a call keeps its ID at each node. */
  private name(call: TrackedCall, to: NodeId, name: string): void {
    const at = call.kind === "multiparty" ? 0 : to
    const owner = `${call.number}@${at}`
    this.must((this.owner.get(name) ?? owner) === owner, "an ID belongs to one call")
    this.owner.set(name, owner)
    this.must((call.names.get(at) ?? name) === name, "a call keeps its ID")
    call.names.set(at, name)
  }

  private cancel(to: NodeId, cancel: Cancel): void {
    const number = Number(this.owner.get(formatCallId(cancel))?.split("@")[0])
    const call = this.calls.find((other) => other.number === number)
    if (call === undefined) throw new Error("a cancellation refers to a call that was never sent")
    this.must(this.expected(call) !== "open", "a pending call is not canceled")
    this.must(
      call.attempts.get(to)?.link === this.link.get(to),
      "a cancellation is sent to the node that received the attempt"
    )
    this.must(!this.final(call, to), "a node that has replied receives no cancellation")
  }

  private oneWay(to: NodeId, { body }: OneWay): void {
    const call = this.calls.find((other) => other.body === body)
    if (call === undefined) throw new Error("a one-way message's body matches no call")
    this.must(call.kind === "multicast" && call.targets.includes(to), "only targets are contacted")
    this.must(this.mayGo(call) && !call.replied.has(to), "a one-way message is sent once")
    call.replied.add(to)
  }

  /** A call that ended during this step may have been sent earlier in the same step. */
  private mayGo(call: TrackedCall): boolean {
    return this.expected(call) === "open" || call.endedStep === this.step
  }

  /** Compares the table with the model. Call this after every step. */
  check(openCount: number): void {
    for (const call of this.calls) this.checkCall(call)
    this.must(openCount === this.open().length, "the table contains exactly the pending calls")
  }

  private checkCall(call: TrackedCall): void {
    const expected = this.expected(call)
    const is = call.result === undefined ? "open" : JSON.stringify(call.result)
    const mismatch = `call ${call.number} is ${is}, not ${expected}`
    this.must(new Set(call.counted).size === call.counted.length, "each node's reply counts once")
    this.must(call.ends === (expected === "open" || expected === "canceled" ? 0 : 1), mismatch)
    if (call.result === undefined) return
    this.must(call.result.ok === (expected === "ok"), mismatch)
    if (call.result.ok) return
    if (expected !== "failed") this.must(call.result.code === expected, mismatch)
    this.must(call.result.received === call.replied.size, "the error counts the replies")
    this.must(call.result.needed === call.needed, "the error reports the quorum size")
    for (const { node, outcome, ran } of call.result.outcomes) {
      const is = call.replied.has(node) ? "replied" : call.failed.has(node) ? "failed" : "pending"
      this.must(outcome === is, `node ${node} ${is}: ${mismatch}`)
      const clear = (call.unclear.get(node) ?? 0) === 0 && is !== "replied"
      this.must((ran === "no") === clear, `node ${node} ran the call: ${ran}`)
    }
    this.must(call.result.outcomes.length === call.targets.length, "the error lists every target")
  }

  private must(holds: boolean, invariant: string): void {
    if (!holds) throw new Error(`step ${this.step}: ${invariant}`)
  }
}
