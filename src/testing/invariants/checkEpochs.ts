import type { NodeId } from "../../base/NodeId.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"
import type { CallFormatter, CallKey } from "./callKey.ts"
import type { DecisionChecker } from "./checkDecisions.ts"

/** Describes one epoch of a run. */
export interface EpochOptions {
  readonly number: number
  /** The epoch in which a correct node first processed each session. All epochs share this map. */
  readonly sessions: Map<LaneKey, number>
  /** The decision checkers of the epochs so far. All epochs share this array. */
  readonly decisions: Array<DecisionChecker>
  /** Whether the epoch may end while calls are pending and messages are in flight. */
  readonly mayEndEarly: boolean
  /** Returns true if the node belongs to a later epoch, but has reported a gap in none. */
  readonly continuesWithoutGap: (node: NodeId) => boolean
}

/**
 * Checks that a membership change does not make a call execute twice.
 *
 * Nodes deduplicate calls by session, so each session must be processed in a single epoch. A client
 * may also retry a call in the next epoch after it is rejected with `epoch_ended`, so a node must
 * never both reject and process the same call.
 */
export class EpochChecker {
  private readonly fail: Fail
  private readonly options: EpochOptions
  private readonly formatCall: CallFormatter
  /** Permanently rejected calls, as "node call". */
  private readonly rejectedCalls = new Set<string>()
  /** Processed calls, as "node call". */
  private readonly processedCalls = new Set<string>()

  constructor(fail: Fail, options: EpochOptions, formatCall: CallFormatter) {
    this.formatCall = formatCall
    this.fail = fail
    this.options = options
  }

  onProcessed(node: NodeId, key: CallKey): void {
    this.processedCalls.add(`${node} ${key}`)
    this.checkExclusive(node, key)
    const { number, sessions } = this.options
    const session = key.slice(0, key.lastIndexOf("/"))
    const sessionEpoch = sessions.get(session) ?? number
    sessions.set(session, sessionEpoch)
    if (sessionEpoch === number) return
    const call = `${this.formatCall(key)}, which belongs to epoch ${sessionEpoch}`
    const detail = `in epoch ${number}, node ${node} processed ${call}`
    this.fail({ property: "two epochs", nodes: [node], instance: key, detail })
  }

  onRejected(node: NodeId, key: CallKey): void {
    this.rejectedCalls.add(`${node} ${key}`)
    this.checkExclusive(node, key)
  }

  private checkExclusive(node: NodeId, key: CallKey): void {
    const nodeCall = `${node} ${key}`
    if (!this.rejectedCalls.has(nodeCall) || !this.processedCalls.has(nodeCall)) return
    const detail = `node ${node} both processed and permanently rejected ${this.formatCall(key)}`
    this.fail({ property: "P7", nodes: [node], instance: key, detail })
  }
}
