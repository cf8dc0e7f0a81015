/**
 * Keeps a client working across membership changes.
 *
 * The client has one call table for each epoch with pending calls, and starts new calls in the
 * newest epoch. A call that fails with `epoch_ended` is safe to retry, so the client restarts it in
 * the newest epoch with the remainder of its timeout.
 *
 * A node that has moved on sends the client its chain of certificates. The client verifies the
 * chain against the epoch that it knows, so it need not trust that node.
 */
import { assert } from "../base/assert.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type { EpochPlan } from "../wire/messages/epochState.ts"
import type { Reply } from "../wire/messages/message.ts"
import { type ChainPorts, decodeChain, followChain } from "../wire/statement.ts"
import type { CallTable } from "./callTable.ts"
import type { CallResult, CallSpec, EndCall } from "./callTypes.ts"

/** A client's calls and connections in one epoch. */
export interface EpochCalls {
  readonly core: CallTable
  /** Closes the connections, once the epoch has no pending calls. */
  readonly close: () => void
}

export interface ClientEpochPorts<Calls> extends ChainPorts {
  readonly clock: Clock
  /** Creates the epoch's call table and connects to the epoch's members. */
  readonly open: (plan: EpochPlan) => Calls
}

interface LiveEpoch<Calls> {
  readonly plan: EpochPlan
  readonly calls: Calls
  /** The members on which the epoch has ended. */
  readonly ended: RankSet
}

export class ClientEpochs<Calls extends EpochCalls = EpochCalls> {
  /** The newest epoch and any older epochs that still have calls, by number. */
  readonly live = new Map<number, LiveEpoch<Calls>>()
  private readonly ports: ClientEpochPorts<Calls>
  private current: LiveEpoch<Calls>

  constructor(first: EpochPlan, ports: ClientEpochPorts<Calls>) {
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
   */
  start<R, A>(makeSpec: (plan: EpochPlan) => CallSpec<R, A> | undefined): EndCall {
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
      id = epoch.calls.core.start(spec, onEnd)
    }
    const firstId = epoch.calls.core.start(spec, onEnd)
    if (spec === first) id = firstId
    return (code) => epoch.calls.core.cancel(id, code)
  }

  onReply(number: number, node: NodeId, reply: Reply): void {
    const live = this.live.get(number)
    if (live === undefined) return
    const { code, body } = reply
    if (code === "epoch_closing" || code === "epoch_ended") this.follow(body)
    // `epoch_closing` is only a notification. The node still executes the call and replies later.
    if (code !== "epoch_closing") live.calls.core.onReply(node, reply)
  }

  /** Handles a node's refusal of a connection. Returns true if epoch `number` has ended there. */
  onGoodbye(number: number, node: NodeId, { code, chain }: Pick<Goodbye, "code" | "chain">) {
    const live = this.live.get(number)
    if (live === undefined) return false
    if (chain !== undefined) this.follow(chain)
    // The survivor of a disaster recovery cannot recognize an epoch that it has missed.
    if (code !== "epoch_gone" && (chain === undefined || live === this.current)) return false
    live.calls.core.linkRejected(node, "epoch_gone", `epoch ${number} has ended on this node`)
    const { system } = live.plan
    if (system.rank(node) >= 0) live.ended.add(system.rank(node))
    if (live !== this.current) live.calls.core.epochEnded(live.ended)
    return true
  }

  /** Starts future calls in `next`, provided that it is newer than the current epoch. */
  moveTo(next: EpochPlan): void {
    if (next.number > this.current.plan.number) this.current = this.open(next)
  }

  /** Closes superseded epochs that have no pending calls. Call it every `tickMs`. */
  tick(): void {
    for (const [number, { calls }] of this.live) {
      if (number === this.current.plan.number || calls.core.size()["calls"]! > 0) continue
      this.live.delete(number)
      calls.core.close()
      calls.close()
    }
  }

  private follow(chain: Uint8Array): void {
    const newest = followChain([this.current.plan], decodeChain(chain), this.ports).at(-1)
    if (newest !== undefined) this.moveTo(newest.plan)
  }

  private open(plan: EpochPlan): LiveEpoch<Calls> {
    const live = { plan, calls: this.ports.open(plan), ended: new RankSet(plan.system.size) }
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
