/**
 * A read-only view of an engine, for readiness checks, link handshakes and telemetry. Each property
 * is computed when it is read, because most readers need only one, and some read it on every tick.
 */

import type { NodeId } from "../../base/NodeId.ts"
import { getLeader } from "./calls/replies.ts"
import type { EngineState } from "./engineState.ts"
import { isLagging } from "./peers/lagging.ts"
import type { ExecutedTotals } from "./replication/stateMachine.ts"
import type { Output } from "./types/output.ts"
import type { Gauges } from "./types/protocol.ts"

/** A protocol's pending calls, which are numbered in arrival order. */
interface PendingCallsStatus {
  readonly count: number
  readonly newest: number
  readonly oldest: { readonly number: number } | undefined
}

export class EngineStatus {
  private readonly state: EngineState

  constructor(state: EngineState) {
    this.state = state
  }

  /** Whether this node has yet to obtain the previous epoch's final state. */
  get lacksState(): boolean {
    const { epoch, machines } = this.state
    return epoch.number > 1 && [...machines.values()].some(({ lane }) => lane.applied === 0)
  }

  /** Whether a state machine is paused until it has the previous epoch's final state. */
  get waitsForState(): boolean {
    return [...this.state.machines.values()].some(({ waitsForState }) => waitsForState)
  }

  /** Whether this node must catch up in a lane or fetch the previous epoch's final state. */
  get isLagging(): boolean {
    return this.lacksState || isLagging(this.state)
  }

  /** Whether the node is fetching a snapshot that is ahead of its applied index. */
  get awaitsTransfer(): boolean {
    const lanes = [...this.state.lanes.values()]
    return lanes.some(({ fetching, applied }) => fetching !== undefined && fetching.index > applied)
  }

  /** The store ID, which identifies a data directory, of each peer that has presented one. */
  get storeIds(): ReadonlyMap<NodeId, string> {
    const seen = this.state.peers.filter(({ storeId }) => storeId !== "")
    return new Map(seen.map(({ node, storeId }) => [node, storeId]))
  }

  /** A lower bound on the time of the latest session eviction, or 0 if there has been none. */
  get evictedMs(): number {
    const { limits, sessions } = this.state
    return sessions.expiryWatermarkMs && sessions.expiryWatermarkMs + limits.sessionEvictAgeMs
  }

  /**
   * Returns the highest sequence number that this node has ever received `from` a peer, and the
   * highest that can have been received `by` that peer. Nodes compare them to detect a stale WAL.
   */
  getHeard(node: NodeId): { readonly from: number; readonly by: number } {
    const { sent } = this.state
    const peer = this.state.peer(node)
    return { from: peer?.inbound.heard ?? 0, by: Math.min(peer?.outbound.heardBy ?? 0, sent.last) }
  }

  /** The epoch's latest status, or `undefined` if the epoch is still in its initial state. */
  get epoch(): Extract<Output, { kind: "epoch" }> | undefined {
    const { self, epoch } = this.state
    return epoch.lastStatus && { kind: "epoch", of: self, status: epoch.lastStatus }
  }

  get hasPendingEffects(): boolean {
    return this.state.pendingEffects.count > 0
  }

  /** The number of times that this node may have missed decisions. It survives restarts. */
  get gaps(): number {
    return this.state.gaps
  }

  /**
   * Returns the number of gaps that the epoch would have if it ended now.
   * @param wasPresent whether this node has seen a quorum finish the epoch
   */
  countFinalGaps(wasPresent: boolean): number {
    const { gaps, handlers, sessions, earlyVotes, peers } = this.state
    const hasDropped = peers.some(
      ({ inbound, rank }) =>
        inbound.firstDropped > 0 || sessions.all().some((it) => it.lacksMessages(rank))
    )
    const isUnfinished = sessions.openCount > 0 || earlyVotes.count > 0 || hasDropped
    return handlers.hasCallPhases && (!wasPresent || isUnfinished) ? gaps + 1 : gaps
  }

  /** The number of dropped or rejected messages, by reason. */
  get counters(): { readonly [reason: string]: number } {
    return this.state.outbox.counters
  }

  /** The applied index of each state machine, by lane. */
  get applied(): { readonly [lane: string]: number } {
    const machines = [...this.state.machines.values()]
    return Object.fromEntries(machines.map(({ lane }) => [lane.key, lane.applied]))
  }

  get executed(): ExecutedTotals {
    const totals = { commands: 0, bytes: 0, varints: 0 }
    for (const machine of this.state.machines.values()) {
      totals.commands += machine.executedCommands
      totals.bytes += machine.executedBytes
      totals.varints += machine.executedVarints
    }
    return totals
  }

  /** The state machines' application-specific gauges and state sizes. */
  get gauges(): Gauges {
    const { machines, limits } = this.state
    const gauges = [...machines.values()].map(({ spec, state, bytes }) => ({
      ...spec.gauges?.(state),
      ...(bytes !== undefined && {
        quorate_node_state_bytes: bytes,
        quorate_node_state_limit_bytes: limits.stateBytesMax
      })
    }))
    return Object.assign({}, ...gauges)
  }

  /** The applied index of each learner, by name. */
  get learnerIndexes(): { readonly [learner: string]: number } {
    const protocols = [...this.state.handlers.protocols.values()]
    const indexes = protocols.map(({ spec, state }) => spec.stateful?.learnerIndexes?.({ state }))
    return Object.assign({}, ...indexes)
  }

  /** The leader as this node sees it, 0 if there is none, or `undefined` if leaderless. */
  get leader(): NodeId | 0 | undefined {
    for (const protocol of this.state.handlers.protocols.values())
      if (protocol.spec.stateful?.leader !== undefined) return getLeader(this.state, protocol)
    return undefined
  }

  /** The pending multiparty calls of each protocol. */
  get pendingCalls(): ReadonlyArray<PendingCallsStatus> {
    return [...this.state.handlers.protocols.values()].map(({ calls }) => calls)
  }

  /** Returns the size of each table. */
  size() {
    const { state } = this
    const sum = (counts: ReadonlyArray<number>): number => counts.reduce((a, b) => a + b, 0)
    const sessions = state.sessions.all()
    const machines = [...state.machines.values()]
    return {
      sessions: sessions.length,
      replies: sum(sessions.map((s) => s.replies.size)),
      instances: sum([...sessions, ...state.lanes.values()].map((lane) => lane.open.size)),
      running: sum(sessions.map((s) => s.running.size)),
      waits: sum([...state.handlers.protocols.values()].map(({ waits }) => waits.count)),
      orphans: state.orphans.count,
      sent: state.sent.count,
      sentBytes: state.sent.bytes,
      clientBytes: state.sessions.bytes,
      voteBytes: state.sessions.voteBudget.countBytes("open"),
      loggedVoteBytes: state.sessions.voteBudget.countBytes("logged"),
      relayed: state.relayed.count,
      earlyVotes: state.earlyVotes.count,
      missingVotes: state.missingVotes.count,
      deferred: state.deferred.size,
      effects: state.effects.size,
      pendingEffects: state.pendingEffects.byCall.size,
      exemptEffectUnits: state.pendingEffects.exemptUnits.total,
      decided: sum(machines.map((it) => it.backlog)),
      reads: sum(machines.map((it) => it.reads.size))
    }
  }
}
