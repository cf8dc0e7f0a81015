/**
 * A read-only view of an engine, for readiness checks, link handshakes and telemetry. Each property
 * is computed when it is read, because most readers need only one, and some read it on every tick.
 */

import type { Memory } from "../../base/memory.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { EpochStatus } from "../../wire/messages/epochStatus.ts"
import {
  describeCall,
  listEffects,
  listOpenCalls,
  type OpenCall,
  type OpenEffect
} from "./calls/openCalls.ts"
import { getLeader } from "./calls/replies.ts"
import { REPLY_DELETED } from "./calls/sessions.ts"
import type { EngineState } from "./engineState.ts"
import type { CallState } from "./handlers/method.ts"
import { isLagging } from "./peers/lagging.ts"
import type { ExecutedTotals } from "./replication/stateMachine.ts"
import { getReconfigurable } from "./replication/stopSign.ts"
import type { Gauges } from "./types/protocol.ts"
import type { CallRef, FinalReply } from "./types/reply.ts"

type Outcome = Pick<FinalReply, "code">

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

  /** Whether this node must catch up in a lane. */
  get isLagging(): boolean {
    return isLagging(this.state)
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

  get epoch(): EpochStatus {
    return this.state.epoch.status
  }

  /** The members, including this node, that have reported that the epoch is over. */
  get overMembers(): ReadonlyArray<NodeId> {
    const { self, epoch, peers } = this.state
    const others = peers.filter(({ epochState }) => epochState === "over").map(({ node }) => node)
    return epoch.state === "over" ? [self, ...others] : others
  }

  /** Whether the epoch is ending, by this node's knowledge or by a peer's report. */
  get isEnding(): boolean {
    const { epoch, peers } = this.state
    const isReported = peers.some(({ up, epochState }) => up && epochState !== "active")
    return isReported || epoch.authorized !== undefined
  }

  /** The configuration that a stop sign has selected, once it has been applied. */
  get nextConfig(): Uint8Array | undefined {
    const [first] = getReconfigurable(this.state)
    return first?.isStopped === true ? first.replyCache.nextConfig : undefined
  }

  /** Whether every state machine has applied a stop sign, so that the state is final. */
  get isStopped(): boolean {
    const machines = getReconfigurable(this.state)
    return machines.length > 0 && machines.every(({ isStopped }) => isStopped)
  }

  /** The number of calls whose Effects have yet to succeed. */
  get pendingEffects(): number {
    return this.state.pendingEffects.count
  }

  /** Whether a state machine, or a protocol's oldest pending call, is waiting for an Effect. */
  get awaitsEffect(): boolean {
    const { handlers, machines, pendingEffects } = this.state
    const isAwaiting = (call: CallState | undefined): boolean =>
      call !== undefined && pendingEffects.has({ session: call.session.key, index: call.index })
    return (
      [...handlers.protocols.values()].some(({ calls }) => isAwaiting(calls.oldest)) ||
      [...machines.values()].some(({ token }) => token !== 0)
    )
  }

  /** Lists the unfinished multiparty calls, oldest first. */
  listOpenCalls(): ReadonlyArray<CallRef> {
    return listOpenCalls(this.state)
  }

  /** Describes a multiparty call, or returns `undefined` if it has finished. */
  describeCall(call: CallRef): OpenCall | undefined {
    return describeCall(this.state, call)
  }

  /** Describes the Effects for which multiparty calls are waiting. */
  listEffects(): ReadonlyArray<OpenEffect> {
    return listEffects(this.state)
  }

  /** Returns how a call has ended, `"open"`, or `undefined` if its reply is no longer cached. */
  getOutcome({ session, index }: CallRef, isLocal: boolean): Outcome | "open" | undefined {
    const { sessions } = this.state
    const known = sessions.get(session, isLocal)
    if (known === undefined && sessions.isExpired(session))
      return sessions.wasFinished(session, index) ? undefined : { code: "session_expired" }
    if (known?.isFinished(index) !== true) return "open"
    const reply = known.replies.get(index)
    if (reply !== undefined && reply !== REPLY_DELETED) return reply
    return known.abandoned.has(index) ? { code: "outcome_unknown" } : undefined
  }

  /** The number of times that this node may have missed decisions. It survives restarts. */
  get gaps(): number {
    return this.state.gaps
  }

  /**
   * Returns the number of gaps that the epoch would have if it ended now. A call with a pending
   * Effect does not count yet.
   * @param wasPresent whether this node has seen a quorum finish the epoch
   */
  countFinalGaps(wasPresent: boolean): number {
    const { gaps, hasCallPhases, sessions, earlyVotes, peers, pendingEffects } = this.state
    const hasDropped = peers.some(
      ({ inbound, rank }) =>
        inbound.firstDropped > 0 || sessions.all().some((it) => it.lacksMessages(rank))
    )
    const hasOpenCall = sessions
      .all()
      .some(({ key, open }) =>
        open.keys().some((index) => !pendingEffects.has({ session: key, index }))
      )
    const hasHeldStep = pendingEffects.listHeld().some(({ isFinal }) => !isFinal)
    const isUnfinished = hasOpenCall || hasHeldStep || earlyVotes.count > 0 || hasDropped
    return hasCallPhases && (!wasPresent || isUnfinished) ? gaps + 1 : gaps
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

  /** The accounts of the clients, which all epochs of the node share. */
  get accounts(): Pick<Memory, "listClients" | "getHeld" | "explain"> {
    return this.state.memory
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
      clientBytes: state.memory.usedBytes,
      voteBytes: state.sessions.voteBudget.countBytes("open"),
      loggedVoteBytes: state.sessions.voteBudget.countBytes("logged"),
      relayed: state.relayed.count,
      earlyVotes: state.earlyVotes.count,
      missingVotes: state.missingVotes.count,
      abandoned: state.abandoned.count,
      deferred: state.deferred.size,
      effects: state.effects.size,
      pendingEffects: state.pendingEffects.byCall.size,
      decided: sum(machines.map((it) => it.backlog)),
      reads: sum(machines.map((it) => it.reads.size))
    }
  }
}
