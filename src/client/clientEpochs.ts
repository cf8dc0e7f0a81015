/**
 * Keeps a client working across membership changes.
 *
 * The client has one call table for each epoch with pending calls, and starts new calls in the
 * newest epoch. A call that fails with `epoch_ended` is safe to retry, so the client restarts it in
 * the newest epoch with the remainder of its timeout.
 *
 * The client learns about the next epoch from the current nodes, which send that epoch's
 * description. A Byzantine node could send a false description to redirect the client. The client
 * therefore accepts a description only once enough nodes have sent identical bytes to guarantee
 * that one of these nodes is correct.
 */
import { assert } from "../base/assert.ts"
import { bytesEqual } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { type EpochPlan, findMatchingRanks } from "../wire/messages/epochState.ts"
import type { Reply } from "../wire/messages/message.ts"
import type { CallTable } from "./callTable.ts"
import type { CallResult, CallSpec } from "./callTypes.ts"

export interface ClientEpochPorts {
  readonly clock: Clock
  /** Parses an epoch's description. Returns `undefined` if it is not an epoch of this group. */
  readonly read: (description: Uint8Array) => EpochPlan | undefined
  /** Creates the epoch's call table and connects to the epoch's members. */
  readonly open: (plan: EpochPlan) => CallTable
  /** Closes the connections of an epoch that has no pending calls. */
  readonly close: (number: number) => void
}

class LiveEpoch {
  readonly plan: EpochPlan
  readonly callTable: CallTable
  /** The description of the next epoch that each member has sent, in the order of the members. */
  readonly next: Array<Uint8Array | undefined>
  /** The members on which the epoch has ended. */
  readonly ended: RankSet

  constructor(plan: EpochPlan, callTable: CallTable) {
    this.plan = plan
    this.callTable = callTable
    this.next = new Array<Uint8Array | undefined>(plan.system.size).fill(undefined)
    this.ended = new RankSet(plan.system.size)
  }
}

export class ClientEpochs {
  private readonly ports: ClientEpochPorts
  private readonly live = new Map<number, LiveEpoch>()
  private current: LiveEpoch

  constructor(first: EpochPlan, ports: ClientEpochPorts) {
    this.ports = ports
    this.current = this.open(first)
  }

  /** The epoch in which new calls start. */
  get newest(): EpochPlan {
    return this.current.plan
  }
  /** The numbers of the epochs that have a call table. */
  get numbers(): ReadonlyArray<number> {
    return [...this.live.keys()]
  }

  /**
   * Starts a call that follows the group into later epochs.
   *
   * @param makeSpec returns the call as it applies to an epoch, or `undefined` if the call cannot
   * be made in that epoch
   * @returns a function that cancels the call
   */
  start<R, A>(makeSpec: (plan: EpochPlan) => CallSpec<R, A> | undefined): () => void {
    const first = makeSpec(this.current.plan)
    assert(first !== undefined, "the latest epoch must accept the call")
    let epoch = this.current
    let spec = first
    let id = 0
    const onEnd = (result: CallResult<A>, deadlineAtMs: number): void => {
      const shouldMove = !result.ok && result.code === "epoch_ended" && this.current !== epoch
      const timeoutMs = shouldMove ? deadlineAtMs - this.ports.clock.nowMs() : 0
      const next = timeoutMs > 0 ? makeSpec(this.current.plan) : undefined
      if (next === undefined) return spec.done(result)
      epoch = this.current
      spec = { ...next, timeoutMs }
      id = epoch.callTable.start(spec, onEnd)
    }
    const firstId = epoch.callTable.start(spec, onEnd)
    if (spec === first) id = firstId
    return () => epoch.callTable.cancel(id)
  }

  onReply(number: number, node: NodeId, reply: Reply): void {
    const live = this.live.get(number)
    if (live === undefined) return
    const { code, body } = reply
    if (code === "epoch_closing" || code === "epoch_ended") this.handleNextEpoch(live, node, body)
    // `epoch_closing` is only a notification. The node still executes the call and replies later.
    if (code !== "epoch_closing") live.callTable.onReply(node, reply)
  }

  /**
   * Handles a node that refused a connection for epoch `number` because it has ended that epoch.
   *
   * @param next the description of the epoch in which that node now accepts calls
   */
  handleEpochEnded(number: number, node: NodeId, next?: Uint8Array): void {
    const live = this.live.get(number)
    if (live === undefined) return
    if (next !== undefined) this.handleNextEpoch(live, node, next)
    live.callTable.linkRejected(node, "epoch_gone", `epoch ${number} has ended on this node`)
    const { system } = live.plan
    if (system.rank(node) >= 0) live.ended.add(system.rank(node))
    if (live !== this.current) live.callTable.epochEnded(live.ended)
  }

  /** Starts future calls in `next`, provided that it is newer than the current epoch. */
  moveTo(next: EpochPlan): void {
    if (next.number > this.current.plan.number) this.current = this.open(next)
  }

  /** Closes superseded epochs that have no pending calls. Call it every `tickMs`. */
  tick(): void {
    for (const [number, { callTable }] of this.live) {
      if (number === this.current.plan.number || callTable.size()["calls"]! > 0) continue
      this.live.delete(number)
      callTable.close()
      this.ports.close(number)
    }
  }

  /** Opens the next epoch once the nodes that agree on its description include a correct node. */
  private handleNextEpoch(live: LiveEpoch, node: NodeId, description: Uint8Array): void {
    const { system } = live.plan
    const rank = system.rank(node)
    if (rank < 0) return
    if (bytesEqual(this.current.plan.encodedConfig, description)) return
    live.next[rank] = description
    if (!system.oneCorrect.has(findMatchingRanks(live.next, description))) return
    const next = this.ports.read(description)
    if (next !== undefined) this.moveTo(next)
  }

  private open(plan: EpochPlan): LiveEpoch {
    const live = new LiveEpoch(plan, this.ports.open(plan))
    this.live.set(plan.number, live)
    return live
  }
}

/**
 * Adapts a call that was created for `system` to the epoch `plan`. If the call was addressed to the
 * whole group, the result targets all members of `plan`. If it was addressed to specific nodes, the
 * result is the same call, or `undefined` if any of those nodes is not a member of `plan`.
 */
export const adaptToEpoch = <R, A>(
  spec: CallSpec<R, A>,
  system: QuorumSystem,
  plan: EpochPlan
): CallSpec<R, A> | undefined => {
  if (plan.system === system) return spec
  if (spec.targets === system.members) return { ...spec, targets: plan.system.members }
  return spec.targets.every((node) => plan.system.rank(node) >= 0) ? spec : undefined
}
