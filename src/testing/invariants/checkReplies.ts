import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { FinalEntry } from "../../server/engine/types/walRecord.ts"
import type { Reply } from "../../wire/messages/message.ts"
import type { Violation } from "../linearizability/propertyViolation.ts"
import { type CallKey, toCallKey } from "./callKey.ts"
import type { DecisionChecker } from "./checkDecisions.ts"
import type { CheckerContext } from "./checkerContext.ts"
import { contrast } from "./diff.ts"

/**
 * Checks the replies to multiparty calls. The labels refer to docs/concepts/guarantees.md.
 *
 * - A correct node produces at most one final reply per call, even across restarts (P7).
 * - The node persists the reply before sending it (P11). For a state machine's command, persisting
 *   the decision is enough, because the node can recompute the reply from it.
 * - All correct nodes return the same reply (agreement).
 * - If the protocol guarantees totality, a call that one correct node finishes is eventually
 *   finished by every correct node.
 */
export class ReplyChecker {
  private readonly run: CheckerContext
  private readonly decisions: DecisionChecker
  /** Durable final replies, by call, then by node. */
  private readonly finals = new Map<CallKey, Map<NodeId, FinalEntry>>()
  /** The time at which the first node finished each call. */
  private readonly firstMs = new Map<CallKey, number>()
  private readonly results = new Map<CallKey, Uint8Array>()
  /** Successful replies, by call and then by node. */
  private readonly repliesByNode = new Map<CallKey, Map<NodeId, Uint8Array>>()

  constructor(run: CheckerContext, decisions: DecisionChecker) {
    this.run = run
    this.decisions = decisions
  }

  onLogged(node: NodeId, final: FinalEntry): void {
    const key = toCallKey(final.session, final.index)
    let finals = this.finals.get(key)
    if (finals === undefined) {
      this.finals.set(key, (finals = new Map()))
      this.firstMs.set(key, this.run.options.nowMs())
    }
    if (finals.has(node)) {
      const detail = `node ${node} finished ${this.run.formatCall(key)} twice`
      this.run.fail({ property: "at most once", nodes: [node], instance: key, detail })
    }
    finals.set(node, final)
    if (final.code === undefined) this.recordReply(node, key, final.body)
  }

  /** Checks a sent reply. Returns true if it was legitimately sent before it was durable. */
  onReplied(node: NodeId, reply: Reply): boolean {
    const key = toCallKey(reply.session, reply.index)
    if (reply.code === "handler_failed") this.checkFailure(node, key, reply)
    if (reply.code !== undefined || reply.tentative || !this.run.isMultiparty(key)) return false
    this.recordReply(node, key, reply.body)
    if (!this.run.options.durable || this.decisions.hasDecided(node, key)) return false
    // A node that installed a snapshot can reply to a call whose decision it never logged.
    if (this.decisions.hasExecuted(node, key)) return false
    const final = this.finals.get(key)?.get(node)
    if (final === undefined && this.decisions.sendBeforeSync) return true
    if (final === undefined) {
      const call = this.run.formatCall(key)
      const detail = `node ${node} replied to ${call} before the reply was durable`
      this.run.fail({ property: "P11", nodes: [node], instance: key, detail })
    } else if (final.code !== undefined || !bytesEqual(final.body, reply.body)) {
      const label = `node ${node} logged and sent different replies to ${this.run.formatCall(key)}`
      const diff = this.contrastReplies(key, `${label}: logged`, final.body, "sent", reply.body)
      this.run.fail({ property: "P7", nodes: [node], instance: key, ...diff })
    }
    return false
  }

  private checkFailure(node: NodeId, key: CallKey, { status = NO_BYTES }: Reply): void {
    const logged = this.finals.get(key)?.get(node)?.status
    if (logged === undefined || bytesEqual(logged, status)) return
    const detail = `node ${node} logged and sent different errors to ${this.run.formatCall(key)}`
    this.run.fail({ property: "P7", nodes: [node], instance: key, detail })
  }

  hasFinished(node: NodeId, key: CallKey): boolean {
    return this.finals.get(key)?.has(node) ?? false
  }

  /** Returns the reply that correct nodes gave to the call, if any has replied. */
  getResult(key: CallKey): Uint8Array | undefined {
    return this.results.get(key)
  }

  getReplies(key: CallKey): ReadonlyMap<NodeId, Uint8Array> {
    return this.repliesByNode.get(key) ?? NONE
  }

  /** Finds a `wanted` call that one node finished but a node in `mustProgress` never did. */
  checkLiveness(
    mustProgress: ReadonlyArray<NodeId>,
    wanted: (key: CallKey) => boolean
  ): Violation | undefined {
    for (const [key, finals] of this.finals) {
      if (!this.repliesByNode.has(key) || !wanted(key)) continue
      const { live, epochEndedMs } = this.run
      const firstMs = this.firstMs.get(key)!
      const laggard = mustProgress.find(
        (node) => !finals.has(node) && !(epochEndedMs.get(node)! < firstMs)
      )
      const first = live.find((node) => finals.has(node))
      if (laggard === undefined || first === undefined) continue
      const call = this.run.formatCall(key)
      const detail = `node ${first} finished ${call}, but node ${laggard} never did`
      return { property: "totality", nodes: [first, laggard], instance: key, detail }
    }
    return undefined
  }

  private recordReply(node: NodeId, key: CallKey, body: Uint8Array): void {
    if (!this.run.isMultiparty(key)) return
    let nodes = this.repliesByNode.get(key)
    if (nodes === undefined) this.repliesByNode.set(key, (nodes = new Map()))
    const previous = nodes.get(node)
    if (previous === undefined) nodes.set(node, body)
    else if (!bytesEqual(previous, body)) {
      const label = `node ${node} sent two different replies to ${this.run.formatCall(key)}`
      const diff = this.contrastReplies(key, `${label}: first`, previous, "then", body)
      this.run.fail({ property: "P7", nodes: [node], instance: key, ...diff })
    }
    const result = this.results.get(key)
    if (result === undefined) this.results.set(key, body)
    else if (!bytesEqual(result, body) && this.run.options.guarantees.repliesMayDiffer !== true) {
      // The map is in insertion order, so its first node is the one that returned `result`.
      const [first] = nodes.keys()
      const label = `node ${node} replied to ${this.run.formatCall(key)} with`
      const diff = this.contrastReplies(key, label, body, `but node ${first} replied with`, result)
      this.run.fail({ property: "agreement", nodes: [node, first!], instance: key, ...diff })
    }
  }

  private contrastReplies(
    key: CallKey,
    label: string,
    body: Uint8Array,
    otherLabel: string,
    otherBody: Uint8Array
  ) {
    const [value, otherValue] = [body, otherBody].map((it) => this.run.decodeReply(key, it))
    return contrast(label, value, otherLabel, otherValue)
  }
}

const NONE: ReadonlyMap<NodeId, Uint8Array> = new Map()
