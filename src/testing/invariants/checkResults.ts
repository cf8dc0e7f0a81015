import { bytesEqual } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Final } from "../../server/types/logRecord.ts"
import { type LaneKey, laneText } from "../../wire/messages/laneKey.ts"
import type { Reply } from "../../wire/messages/message.ts"
import type { DecisionChecker } from "./checkDecisions.ts"
import type { Checkers } from "./checkers.ts"
import { difference } from "./diff.ts"

/** Session and index in one string. */
export type CallKey = string
export const callKey = (session: LaneKey, index: number): CallKey => `${session}/${index}`

/**
 * Checks that a correct node gives at most one final reply to a call, also after restarts (P7),
 * that all correct nodes give the same reply, and that a reply is durable before it is sent (P11).
 * If one correct node finishes a call, all do in the end.
 */
export class AnswerChecker {
  private readonly run: Checkers
  private readonly decisions: DecisionChecker
  /** Durable final replies, by call, then by node. */
  private readonly finals = new Map<CallKey, Map<NodeId, Final>>()
  /** When the first node finished the call. */
  private readonly firstMs = new Map<CallKey, number>()
  private readonly answers = new Map<CallKey, Uint8Array>()
  /** The answer of each node. */
  private readonly nodes = new Map<CallKey, Map<NodeId, Uint8Array>>()

  constructor(run: Checkers, decisions: DecisionChecker) {
    this.run = run
    this.decisions = decisions
  }

  logged(node: NodeId, final: Final): void {
    const key = callKey(final.session, final.index)
    let finals = this.finals.get(key)
    if (finals === undefined) {
      this.finals.set(key, (finals = new Map()))
      this.firstMs.set(key, this.run.options.nowMs())
    }
    if (finals.has(node)) {
      this.run.fail(`at most once: node ${node} finished ${callText(key)} twice`)
    }
    finals.set(node, final)
    if (final.code === undefined) this.answered(node, key, final.body)
  }

  /** @returns true if a crash can make the node forget the decision, and its log lacks it */
  replied(node: NodeId, reply: Reply): boolean {
    const key = callKey(reply.session, reply.index)
    if (reply.code !== undefined || reply.tentative || !this.run.isMultiparty(key)) return false
    this.answered(node, key, reply.body)
    if (!this.run.options.durable || this.decisions.decidedAt(node, key)) return false
    // The node got a state in which the call has run.
    if (this.decisions.ranAt(node, key)) return false
    const final = this.finals.get(key)?.get(node)
    if (final === undefined && this.decisions.mayForget) return true
    if (final === undefined) {
      this.run.fail(`P11: node ${node} answered ${callText(key)} before the reply was durable`)
    } else if (final.code !== undefined || !bytesEqual(final.body, reply.body)) {
      const what = `P7: node ${node} logged another reply to ${callText(key)} than it sent`
      this.run.fail(`${what}: ${this.difference(key, "logged", final.body, "sent", reply.body)}`)
    }
    return false
  }

  finishedAt(node: NodeId, key: CallKey): boolean {
    return this.finals.get(key)?.has(node) ?? false
  }

  /** The answer of correct nodes. */
  answer(key: CallKey): Uint8Array | undefined {
    return this.answers.get(key)
  }

  answersOf(key: CallKey): ReadonlyMap<NodeId, Uint8Array> {
    return this.nodes.get(key) ?? NONE
  }

  /** Finds a call, among those `wanted`, that some of the nodes `served` never finished. */
  missing(served: ReadonlyArray<NodeId>, wanted: (key: CallKey) => boolean): string | undefined {
    for (const [key, finals] of this.finals) {
      if (!this.nodes.has(key) || !wanted(key)) continue
      const { live, leftMs } = this.run
      const firstMs = this.firstMs.get(key)!
      const without = served.find((node) => !finals.has(node) && !(leftMs.get(node)! < firstMs))
      const first = live.find((node) => finals.has(node))
      if (without !== undefined && first !== undefined)
        return `totality: node ${first} finished ${callText(key)}, node ${without} never did`
    }
    return undefined
  }

  private answered(node: NodeId, key: CallKey, body: Uint8Array): void {
    if (!this.run.isMultiparty(key)) return
    let nodes = this.nodes.get(key)
    if (nodes === undefined) this.nodes.set(key, (nodes = new Map()))
    const own = nodes.get(node)
    if (own === undefined) nodes.set(node, body)
    else if (!bytesEqual(own, body)) {
      const what = `P7: node ${node} gave two different answers to ${callText(key)}`
      this.run.fail(`${what}: ${this.difference(key, "first", own, "then", body)}`)
    }
    const answer = this.answers.get(key)
    if (answer === undefined) this.answers.set(key, body)
    else if (!bytesEqual(answer, body)) {
      // The first node that answered gave `answer`.
      const [first] = nodes.keys()
      const mine = `agreement: node ${node} answered ${callText(key)} with`
      this.run.fail(this.difference(key, mine, body, `node ${first} with`, answer))
    }
  }

  private difference(
    key: CallKey,
    one: string,
    body: Uint8Array,
    other: string,
    unlike: Uint8Array
  ) {
    const [value, otherValue] = [body, unlike].map((it) => this.run.answerIn(key, it))
    return difference(one, value, other, otherValue)
  }
}

const NONE: ReadonlyMap<NodeId, Uint8Array> = new Map()

export const callText = (key: CallKey): string => {
  const at = key.lastIndexOf("/")
  return `call ${key.slice(at + 1)} of session ${laneText(key.slice(0, at))}`
}
