import { LIMITS, type Limits } from "../../base/limits.ts"
import { NODE_ID_MAX, type NodeId } from "../../base/NodeId.ts"
import type { PeerMessage, PhaseMessage } from "../../wire/messages/message.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"
import { OVERHEAD_BYTES } from "./checkBounds.ts"
import type { PhaseMessageChecker } from "./checkPhaseMessages.ts"

/** The current connection from an author to a receiving node. */
interface Link {
  /** The highest sequence number since the last rewind, or `undefined` before the first rewind. */
  last: number | undefined
}

const toPairKey = (node: NodeId, author: NodeId): number => node * (NODE_ID_MAX + 1) + author

/** The part of {@link Checkers} that {@link OrderChecker} needs. */
export interface OrderCheckerRun {
  readonly fail: Fail
  readonly messages: Pick<PhaseMessageChecker, "getSent" | "isSuperseded">
  readonly options: { readonly limits?: Pick<Limits, "sentLogBytesMax"> }
}

/**
 * Checks that each author's phase messages arrive in FIFO order (guarantee P6).
 *
 * An author numbers its messages consecutively, and keeps them in its sent log for retransmission.
 * On each new connection it first sends a `rewind`, which announces the sequence number at which it
 * resumes. Messages may therefore arrive twice, but the author may skip a message only if:
 * - The message is addressed to other nodes.
 * - The receiver has reported that it has finished with the message.
 * - The author has announced that it has truncated the message from its sent log.
 * - The author's message for a higher round has superseded the message.
 */
export class OrderChecker {
  private readonly run: OrderCheckerRun
  // Every map is keyed by `toPairKey(node, author)`, where `node` receives the author's messages.
  private readonly links = new Map<number, Link>()
  /** The sequence number up to which the node has finished with the author's messages. */
  private readonly finished = new Map<number, number>()
  /** The sequence number below which the node knows that the author's messages are truncated. */
  private readonly truncated = new Map<number, number>()
  /** The sequence number up to which the node has acknowledged the author's messages. */
  private readonly lastReceived = new Map<number, number>()

  constructor(run: OrderCheckerRun) {
    this.run = run
  }

  onLinkUp(node: NodeId, from: NodeId): void {
    this.links.set(toPairKey(node, from), { last: undefined })
  }

  /** Checks a message that one correct node received from another. */
  onReceived(node: NodeId, from: NodeId, message: PeerMessage): void {
    if (message.kind === "progress") {
      const key = toPairKey(from, node)
      this.finished.set(key, Math.max(message.finished, this.finished.get(key) ?? 0))
    }
    const received = message.kind === "progress" ? Math.max(message.received, message.finished) : 0
    this.recordAcknowledged(
      from,
      node,
      message.kind === "retransmit" ? message.sequence - 1 : received
    )
    if (message.kind === "truncated") {
      this.checkTruncation(node, from, message.sequence)
      const key = toPairKey(node, from)
      this.truncated.set(key, Math.max(message.sequence, this.truncated.get(key) ?? 0))
    }
    const link = this.links.get(toPairKey(node, from))
    if (link === undefined) return
    if (message.kind === "rewind") link.last = message.sequence - 1
    if (message.kind === "phase") this.checkPhaseMessage(node, from, link, message)
  }

  /** Checks that `from` truncates a message that `node` needs only if its sent log is full. */
  private checkTruncation(node: NodeId, from: NodeId, sequence: number): void {
    const sent = this.run.messages.getSent(from) ?? []
    const needed = sent
      .slice(this.finished.get(toPairKey(node, from)) ?? 0, sequence - 1)
      .find((it) => it.to?.includes(node) !== false)
    if (needed === undefined) return
    const bytes = sent.reduce((sum, { body }) => sum + body.length + OVERHEAD_BYTES, 0)
    if (2 * bytes >= (this.run.options.limits ?? LIMITS).sentLogBytesMax) return
    const what = `node ${from} truncated message ${needed.sequence}, which node ${node} needs`
    const detail = `${what}, although its sent log was not full (${bytes} bytes sent in total)`
    this.run.fail({ property: "P5", nodes: [from, node], detail })
  }

  private recordAcknowledged(node: NodeId, author: NodeId, sequence: number): void {
    const key = toPairKey(node, author)
    this.lastReceived.set(key, Math.max(sequence, this.lastReceived.get(key) ?? 0))
  }

  /** Returns true if the node has acknowledged every message that it needs below `sequence`. */
  hasReceivedBelow(node: NodeId, author: NodeId, sequence: number): boolean {
    const { messages } = this.run
    const earlier = (messages.getSent(author) ?? []).slice(0, sequence - 1)
    // A superseded message is never sent, so it needs no acknowledgment.
    const last = earlier.findLast(
      (it) => it.to?.includes(node) !== false && !messages.isSuperseded(author, it)
    )
    return (last?.sequence ?? 0) <= (this.lastReceived.get(toPairKey(node, author)) ?? 0)
  }

  /** The sequence number below which the node knows that the author's messages are truncated. */
  getTruncationPoint(node: NodeId, author: NodeId): number {
    return this.truncated.get(toPairKey(node, author)) ?? 0
  }

  private checkPhaseMessage(node: NodeId, from: NodeId, link: Link, message: PhaseMessage): void {
    const { last } = link
    // This update must precede the early return below. With `sendBeforeSync`, a message can arrive
    // while its author has no durable messages, and would otherwise count as skipped later.
    if (last !== undefined) link.last = Math.max(last, message.sequence)
    const sent = this.run.messages.getSent(from)
    if (sent === undefined) return
    const failBefore = (missing: string): void => {
      const received = `node ${node} received message ${message.sequence} from node ${from}`
      this.run.fail({
        property: "P6",
        nodes: [node, from],
        detail: `${received} before ${missing}`
      })
    }
    if (last === undefined) return failBefore("a rewind")
    const finished = this.finished.get(toPairKey(node, from)) ?? 0
    const truncated = this.getTruncationPoint(node, from) - 1
    for (
      let sequence = Math.max(last, finished, truncated) + 1;
      sequence < message.sequence;
      sequence++
    ) {
      const skipped = sent[sequence - 1]
      if (skipped === undefined || skipped.to?.includes(node) === false) continue
      if (this.run.messages.isSuperseded(from, skipped)) continue
      return failBefore(`message ${sequence}`)
    }
  }
}
