/**
 * Membership reconfiguration: the lifecycle of one group's epochs on one host.
 *
 * Each epoch has its own replica core, WAL and channels, so a vote never counts in a different
 * membership. This file advances each epoch through four states, based on operator commands and on
 * the statuses that the members exchange:
 * - `announced`: the members connect, but the epoch accepts no calls.
 * - `active`: the epoch accepts calls.
 * - `closing`: this node has picked a successor, and the epoch is winding down.
 * - `over`: the epoch lingers for slow clients and members, and is then deleted.
 *
 * In a group with state machines (`inheritsState`), an epoch ends by deciding a stop sign that
 * names the successor (see src/server/engine/replication/stopSign.ts). The successor starts from
 * the old epoch's final state, which new members obtain by state transfer. In other groups,
 * consecutive epochs run side by side while the old epoch finishes its calls.
 *
 * An epoch's plan is the parsed form of its description. A member's rank can differ between epochs.
 *
 * An operator may abandon a change at any point, so an announced epoch can be canceled or replaced.
 * If some members have begun an epoch that others have canceled, all of them eventually converge on
 * a single epoch. This file persists nothing, because the WALs hold all that a
 * restart needs. See docs/decisions/0014-epochs.md.
 *
 * Invariant: every old epoch ends once its pending Effects have succeeded (see `prepareToEnd`).
 * Its members may have been shut down, so neither step may depend on them: a quorum of any later
 * epoch suffices (see `supersede`). Otherwise old epochs would accumulate until `EPOCHS_MAX` blocks
 * every further membership change.
 *
 * Invariant: a host ends an epoch only if a later one has begun. Peers take its word for this and
 * give the epoch up, so an epoch that was merely canceled here must never end (see `isPassed`).
 *
 * Invariant: a member that lags behind a handoff can always catch up. It needs either f + 1 peers
 * that still run the old epoch, or f + 1 peers' word that it no longer needs that epoch. In a
 * Byzantine group, members therefore report when the next epoch is *established*, and delete the
 * old epoch only once a quorum has done so (see `mayLeaveBehind`).
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock } from "../../base/ports.ts"
import { RankSet } from "../../base/rankSet.ts"
import { listQuorums, type QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { type EpochPlan, findMatchingRanks } from "../../wire/messages/epochState.ts"
import { type EpochState, type EpochStatus, hasReached } from "../../wire/messages/epochStatus.ts"
import { CALL_TIMEOUT_MS } from "../../wire/messages/message.ts"
import type { ReplicaEndpoint } from "../endpoint.ts"
import type { Engine } from "../engine/engine.ts"
import type { ReplicaCore } from "../replicaCore.ts"
import type { StateTransfer } from "../transfer/stateTransfer.ts"

/**
 * The maximum number of a group's epochs that a node runs concurrently, each with its own memory
 * limits. At the limit, announcing another epoch fails. A lagging node runs up to twice as many
 * epochs to catch up.
 */
export const EPOCHS_MAX = 4

/** The part of a `ReplicaNode` that its epoch uses. */
export interface EpochNode {
  readonly endpoint: Pick<
    ReplicaEndpoint,
    "awaitsState" | "isStalled" | "inherit" | "prefetch" | "channelTo"
  >
  readonly core: Pick<
    ReplicaCore,
    "advanceEpoch" | "ensureCheckpoint" | "isDrained" | "inheritGaps" | "hasPendingEffects"
  >
  readonly engine: Pick<
    Engine,
    "stoppedMachines" | "preEncodeStates" | "getHandoffSnapshots" | "isNextEpoch"
  > & {
    readonly status: Pick<Engine["status"], "lacksState" | "countFinalGaps">
  }
  readonly transfer: Pick<StateTransfer, "offer" | "hasFetched">
}

export interface EpochPorts {
  readonly clock: Clock
  /** Whether the group has state machines, whose state carries over from epoch to epoch. */
  readonly inheritsState: boolean
  /** Parses an epoch's description. Returns `undefined` unless it is valid for this group. */
  readonly parsePlan: (description: Uint8Array) => EpochPlan | undefined
  /**
   * Creates an epoch's replica, from its WAL if one exists, and opens its links. Discards the WAL
   * of a different, canceled epoch with the same number.
   */
  readonly open: (plan: EpochPlan) => void
  /** Returns an epoch's endpoint, or `undefined` if the epoch is not running. */
  readonly getNode: (number: number) => EpochNode | undefined
  /** Stops an epoch's replica and links, but keeps its WAL so that {@link open} can resume it. */
  readonly suspend: (plan: EpochPlan) => void
  /** Forgets a suspended epoch's plan. Its WAL stays, because the group may yet choose it. */
  readonly forget: (number: number) => void
  /** Returns true if a forgotten epoch has this plan's number, but a different configuration. */
  readonly hasForgottenRival: (plan: EpochPlan) => boolean
  /** Stops an epoch's replica and links, deletes its WAL, and tells peers that it has ended. */
  readonly drop: (number: number) => void
  /**
   * Stops an epoch's replica and links, and preserves its WAL for the operator. This is used when
   * peers report that the epoch has ended, but this host cannot confirm that a later epoch holds
   * its state. The WAL might then be the only copy.
   *
   * @param next the successor's description, if it is known
   */
  readonly quarantine: (number: number, next: Uint8Array | undefined) => void
  readonly report: (message: string) => void
}

/** The longest wait for a member's prefetch, as a multiple of `epochLingerMs`. */
const FETCH_LINGERS_MAX = 10

/** An epoch that is running on this host. */
class LiveEpoch {
  readonly plan: EpochPlan
  /** The status that the engine was last told to enter. */
  requested: Omit<EpochStatus, "kind"> | undefined
  /** Whether the operator or the other members have asked for the epoch to become active. */
  shouldActivate = false
  /** Whether the state has been pre-encoded in preparation for an announced successor. */
  encoded = false
  /** Whether the previous epoch's state has been offered to this epoch's new members. */
  offered = false
  /** Whether the replica has started from this node's own copy of the previous epoch's state. */
  hasInherited = false
  /** The latest status of each member, including this node, by rank. */
  readonly statuses: Array<EpochStatus | undefined>
  /** The members that have reported ending the epoch. */
  readonly ended: RankSet
  /** The successor that each of those members has named, by rank. */
  readonly successors: Array<Uint8Array | undefined>
  /** When a correct member was first known to have ended the epoch. */
  endedMs = Number.POSITIVE_INFINITY
  /** When the epoch stopped serving clients, or when this process started if that was later. */
  closedMs = 0
  /** When this process first saw that this node and a quorum had activated the epoch. */
  establishedMs: number | undefined
  /** When this process opened the epoch's links. */
  readonly openedMs: number

  constructor(plan: EpochPlan, openedMs: number) {
    this.plan = plan
    this.openedMs = openedMs
    this.statuses = new Array<EpochStatus | undefined>(plan.system.size).fill(undefined)
    this.ended = new RankSet(plan.system.size)
    this.successors = new Array<Uint8Array | undefined>(plan.system.size).fill(undefined)
  }

  /**
   * Returns the members that have reached the state `least`, with the successor `next` if given.
   */
  membersAt(least: EpochState, next?: Uint8Array): RankSet {
    const set = new RankSet(this.plan.system.size)
    for (const [rank, status] of this.statuses.entries()) {
      if (status === undefined || !hasReached(status.state, least)) continue
      if (next === undefined || bytesEqual(status.next, next)) set.add(rank)
    }
    return set
  }

  /** The members that have reported the epoch as established. */
  get established(): RankSet {
    const set = new RankSet(this.plan.system.size)
    for (const [rank, status] of this.statuses.entries()) if (status?.isEstablished) set.add(rank)
    return set
  }
}

export class Epochs {
  private readonly self: NodeId
  private readonly limits: Limits
  private readonly ports: EpochPorts
  private readonly live = new Map<number, LiveEpoch>()
  /** Announced epochs that exclude this host. This host's epochs close when one of these begins. */
  private readonly foreign = new Map<number, EpochPlan>()
  /** The foreign epochs whose activation has been requested. See {@link followContinuing}. */
  private readonly activatedForeign = new WeakSet<EpochPlan>()
  /** Canceled epochs, which are retained because other members may still proceed with them. */
  private readonly suspended: Map<number, EpochPlan>
  /** The highest epoch number that has ended here. */
  private lastEnded: number
  /** The highest epoch number that an ended epoch has named as its successor. */
  private lastBegun = 0

  /**
   * @param ended the highest epoch number that had ended here before this process started
   * @param canceled the epochs that had been canceled before this process started
   */
  constructor(
    self: NodeId,
    limits: Limits,
    ports: EpochPorts,
    ended = 0,
    canceled: ReadonlyArray<EpochPlan> = []
  ) {
    this.self = self
    this.limits = limits
    this.ports = ports
    this.lastEnded = ended
    this.suspended = new Map(canceled.map((plan) => [plan.number, plan]))
  }

  /** The numbers of the epochs that are running here. */
  get numbers(): ReadonlyArray<number> {
    return [...this.live.keys()]
  }
  /** The epochs that were canceled or replaced before they began. */
  get canceled(): ReadonlyArray<EpochPlan> {
    return [...this.suspended.values()]
  }
  /** The epochs that are running or announced here, in ascending order. */
  get plans(): ReadonlyArray<EpochPlan> {
    const running = [...this.live.values()].map(({ plan }) => plan)
    return [...running, ...this.foreign.values()].sort((a, b) => a.number - b.number)
  }

  /** The newest epoch that is accepting calls here. */
  get newest(): EpochPlan | undefined {
    return this.plans.findLast(({ number }) => this.getState(number) === "active")
  }

  /**
   * The description of the epoch to which members and clients of ended epochs are sent. It may be
   * closing, because it can need those very members to finish.
   */
  get current(): Uint8Array | undefined {
    const begun = this.getEarlier(Infinity).findLast((it) => this.durableState(it) !== "announced")
    if (begun === undefined) return undefined
    return this.durableState(begun) === "over" ? getNextEpoch(begun) : begun.plan.encodedConfig
  }

  /** Returns a running epoch's durable state on this node, or the state that `member` reported. */
  getState(number: number, member = this.self): EpochState | undefined {
    const live = this.live.get(number)
    return live && this.durableState(live, member)
  }

  /** Announces an epoch on an operator's behalf, canceling earlier announcements where possible. */
  announce(plan: EpochPlan): void {
    if (!this.canAnnounce(plan)) return this.reportFull(plan, EPOCHS_MAX)
    for (const { number } of this.plans) if (number < plan.number) this.cancel(number)
    this.add(plan)
  }

  /** Returns true if announcing the epoch leaves at most `EPOCHS_MAX` epochs at this host. */
  canAnnounce({ number }: EpochPlan): boolean {
    const remaining = this.plans.filter(
      (it) => it.number > number || (it.number < number && !this.canCancel(it))
    )
    return remaining.length < EPOCHS_MAX
  }

  private reportFull({ number }: EpochPlan, limit: number): void {
    this.ports.report(`too many live epochs: ignoring epoch ${number} (limit: ${limit})`)
  }

  /**
   * Cancels an announced epoch on an operator's behalf. Does nothing if the epoch
   * {@link isTakingOver}. It also does nothing on a new member, which has no earlier epoch through
   * which it could learn that its peers had proceeded with the canceled epoch after all.
   *
   * @returns false if the epoch was not canceled
   */
  cancel(number: number): boolean {
    const plan = this.plans.find((it) => it.number === number)
    if (plan === undefined || !this.canCancel(plan)) return false
    this.suspend(plan)
    return true
  }

  private canCancel(plan: EpochPlan): boolean {
    if (!this.canFollow(plan.number) || this.isTakingOver(plan)) return false
    return ![...this.live.values()].some((live) => this.hasUnknownSuccessor(live))
  }

  /** Peers that have ended an epoch may be in any later one, unless a stop sign names it. */
  private hasUnknownSuccessor(live: LiveEpoch): boolean {
    const hasStopSign = this.ports.inheritsState && this.durableState(live) === "over"
    return hasEndedElsewhere(live) && !hasStopSign
  }

  /**
   * Returns true if an earlier epoch has begun here, in which case its members will tell this node
   * which successor they choose. This is false on a new member.
   */
  private canFollow(number: number): boolean {
    return [...this.live].some(
      ([earlier, live]) => earlier < number && this.durableState(live) !== "announced"
    )
  }

  /** Returns true if the epoch has begun here, or is known to have been chosen as a successor. */
  isTakingOver(plan: EpochPlan): boolean {
    const live = this.live.get(plan.number)
    const state = live && (live.requested?.state ?? this.durableState(live))
    if (state !== undefined && state !== "announced") return true
    if (this.ports.inheritsState && live !== undefined && hasBegunElsewhere(live)) return true
    return [...this.live.values()].some((it) => this.isFollowedBy(it, plan))
  }

  private suspend(plan: EpochPlan): void {
    const { number } = plan
    this.suspended.set(number, plan)
    const foreign = this.foreign.get(number)
    if (foreign !== undefined) this.activatedForeign.delete(foreign)
    this.foreign.delete(number)
    this.live.delete(number)
    this.ports.suspend(plan)
    if (this.suspended.size <= EPOCHS_MAX) return
    // The highest number must stay known, or the next change could reuse it.
    const lowest = Math.min(...this.suspended.keys())
    this.suspended.delete(lowest)
    this.ports.forget(lowest)
  }

  /**
   * Adds an epoch that the group has chosen or that is stored on disk. If this host is a member,
   * the epoch's links come up.
   *
   * The limit is twice that of {@link announce}. Other members may have ended their old epochs
   * sooner, and so had room to accept a change. This host must follow them even if it is full.
   *
   * @param isChosen whether the epoch may replace a forgotten one with the same number
   */
  add(plan: EpochPlan, isChosen = false): void {
    const { number, system, encodedConfig } = plan
    const current = this.live.get(number)?.plan ?? this.foreign.get(number)
    const known = current ?? this.suspended.get(number)
    const hasRival = known
      ? !bytesEqual(known.encodedConfig, encodedConfig)
      : !isChosen && this.ports.hasForgottenRival(plan)
    if (hasRival)
      return this.ports.report(`conflicting configurations for epoch ${number}: keeping the first`)
    if (current !== undefined) return
    if (number <= this.lastEnded)
      return this.ports.report(
        `ignoring stale configuration: epoch ${number} has already ended on this node`
      )
    const limit = 2 * EPOCHS_MAX
    if (this.live.size + this.foreign.size >= limit) return this.reportFull(plan, limit)
    this.suspended.delete(number)
    if (system.rank(this.self) < 0) {
      this.foreign.set(number, plan)
      return
    }
    this.live.set(number, new LiveEpoch(plan, this.nowMs()))
    this.ports.open(plan)
  }

  /**
   * Adds the epoch that the group has chosen. Two operators can announce different epochs with the
   * same number at the same time. The chosen epoch replaces such a rival, unless the rival has
   * already begun here.
   */
  adopt(plan: EpochPlan | undefined): void {
    if (plan === undefined || plan.number <= this.lastEnded) return
    const { number, encodedConfig } = plan
    if (this.live.get(number)?.requested !== undefined) return
    const known = this.plans.find((it) => it.number === number) ?? this.suspended.get(number)
    if (known !== undefined && !bytesEqual(known.encodedConfig, encodedConfig)) {
      if (!this.suspended.has(number)) this.suspend(known)
      this.suspended.delete(number)
    }
    this.add(plan, true)
  }

  /** Requests that an announced epoch take over from its predecessors. */
  activate(number: number): void {
    const live = this.live.get(number)
    if (live !== undefined) live.shouldActivate = true
    else if (this.foreign.has(number)) {
      // State machines pause during the handoff, so a member of the next epoch picks the moment.
      if (this.ports.inheritsState) this.activatedForeign.add(this.foreign.get(number)!)
      else this.closeBefore(this.foreign.get(number)!)
    } else this.ports.report(`ignoring activation: epoch ${number} has not been announced`)
  }

  /** Records a peer's reported status for an epoch, or this node's status once it is durable. */
  handleStatus(number: number, member: NodeId, status: EpochStatus): void {
    const live = this.live.get(number)
    if (live === undefined) return
    const rank = live.plan.system.rank(member)
    if (rank < 0) return
    live.statuses[rank] = status
    if (member !== this.self) return
    live.requested = status
    // State machines keep serving calls while their epoch is closing. A restart resets this timer.
    const closed = hasReached(status.state, this.ports.inheritsState ? "over" : "closing")
    if (live.closedMs === 0 && closed) live.closedMs = this.nowMs()
  }

  /**
   * Records that a member rejected an epoch's channel because the epoch has ended there.
   *
   * @param next the description of the epoch that is accepting calls on that member
   */
  handleEnded(number: number, member: NodeId, next?: Uint8Array): void {
    const live = this.live.get(number)
    if (live === undefined) return
    const { system } = live.plan
    const rank = system.rank(member)
    if (rank < 0) return
    const isFirstReport = live.ended.add(rank)
    live.successors[rank] = next
    if (hasEndedElsewhere(live)) live.endedMs = Math.min(live.endedMs, this.nowMs())
    // Epochs end in order, so the member has finished with all earlier epochs too. Infer that here,
    // because a member that never heard of an abandoned epoch will never report its end.
    if (!this.ports.inheritsState) {
      for (const { plan, ended } of this.live.values()) {
        const earlierRank = plan.number < number ? plan.system.rank(member) : -1
        if (earlierRank >= 0) ended.add(earlierRank)
      }
    }
    if (next !== undefined && system.oneCorrect.has(findMatchingRanks(live.successors, next))) {
      const plan = this.ports.parsePlan(next)
      if (plan !== undefined && plan.number > number) this.adopt(plan)
      this.moveTo(live, next)
      return
    }
    if (!isFirstReport || !system.oneCorrect.has(live.ended)) return
    if (hasReached(this.durableState(live), "closing") || this.isLost(live)) return
    const hint = "restart this node with the latest group file"
    this.ports.report(
      `missed a membership change: epoch ${number} ended while ` +
        `this node was unreachable; ${hint}`
    )
  }

  /** Whether this host takes part in a change, or has yet to end the epoch before it. */
  get isChanging(): boolean {
    return this.plans.length > 1 || this.newest === undefined
  }

  /** Whether no reconfiguration is in progress, in which case {@link tick} has nothing to do. */
  get isIdle(): boolean {
    const [live, other] = this.live.values()
    if (live === undefined || other !== undefined || this.foreign.size > 0) return false
    const { members, rank } = live.plan.system
    if (this.needsEstablishing(live) && !live.established.has(rank(this.self))) return false
    return live.ended.count === 0 && members.every((it) => this.durableState(live, it) === "active")
  }

  /** Advances every epoch whose conditions are met. Call this every `tickMs`. */
  tick(): void {
    for (const live of [...this.live.values()]) {
      if (this.ports.inheritsState && this.live.get(live.plan.number) === live) this.tryBegin(live)
      if (this.live.get(live.plan.number) !== live) continue
      const state = this.durableState(live)
      if (this.ports.inheritsState && (state === "active" || state === "closing"))
        this.followStopSign(live)
      if (this.hasUnknownSuccessor(live)) for (const plan of this.suspended.values()) this.add(plan)
      if (this.isLost(live)) this.endUpTo(live.plan.number)
      else if (state === "announced" && this.isAbandoned(live)) this.end(live, false)
      else if (state === "announced") {
        this.prefetch(live)
        this.tryActivate(live)
      } else if (state === "active") {
        this.prepareNext(live)
        this.closeBefore(live.plan)
        this.follow(live)
        this.followContinuing(live)
      } else if (state === "closing") {
        if (!this.ports.inheritsState) this.follow(live)
        this.tryEnd(live)
      } else {
        this.adopt(this.ports.parsePlan(getNextEpoch(live)))
        this.tryDrop(live)
      }
    }
    for (const live of [...this.live.values()]) {
      this.reportEstablished(live)
      this.supersede(live)
    }
    for (const plan of [...this.suspended.values()]) this.reviewCanceled(plan)
  }

  /** With crash faults, one peer suffices to serve the old epoch or to report its end. */
  private needsEstablishing({ plan }: LiveEpoch): boolean {
    return this.ports.inheritsState && plan.number > 1 && plan.system.model === "byzantine"
  }

  /** A correct member's report is repeated, because faulty members may have shown it the quorum. */
  private reportEstablished(live: LiveEpoch): void {
    const { system } = live.plan
    const own = live.statuses[system.rank(this.self)]
    if (!this.needsEstablishing(live) || own === undefined || own.isEstablished) return
    const begun = live.membersAt("active").unionWith(live.ended)
    if (this.isSelfSufficient(system, begun) || system.oneCorrect.has(live.established))
      this.getNode(live)?.core.advanceEpoch({ ...own, isEstablished: true })
  }

  /** Returns true if every member of `live` can learn that it no longer needs earlier epochs. */
  private mayLeaveBehind(live: LiveEpoch): boolean {
    const members = live.established.unionWith(live.ended)
    return !this.needsEstablishing(live) || live.plan.system.quorum.has(members)
  }

  /**
   * Ends all earlier epochs, whatever their state, once this node and a quorum have been active in
   * `live` for twice `lingerMs`, which is the longest that `tryDrop` waits for stragglers. This
   * works even if no member of an earlier epoch is running.
   */
  private supersede(live: LiveEpoch): void {
    const { number, system } = live.plan
    if (!this.live.has(number) || this.durableState(live) === "announced") return
    if (live.establishedMs === undefined && this.isSelfSufficient(system, live.membersAt("active")))
      live.establishedMs = this.nowMs()
    if (live.establishedMs === undefined || !this.mayLeaveBehind(live)) return
    if (this.nowMs() < live.establishedMs + 2 * this.lingerMs) return
    // Until this epoch has a checkpoint, a restart rebuilds its state from the earlier logs.
    const needsCheckpoint = this.ports.inheritsState && this.getEarlier(number).length > 0
    if (!needsCheckpoint || this.getNode(live)?.core.ensureCheckpoint() === true)
      this.endBefore(live)
  }

  /** Returns the running epochs that precede the given epoch, oldest first. */
  private getEarlier(number: number): ReadonlyArray<LiveEpoch> {
    const earlier = [...this.live.values()].filter(({ plan }) => plan.number < number)
    return earlier.sort((a, b) => a.plan.number - b.plan.number)
  }

  /**
   * Ends all epochs before `successor`. An epoch's WAL is quarantined unless the epoch never began
   * here or `successor` continues its history.
   */
  private endBefore(successor: LiveEpoch): void {
    for (const live of this.getEarlier(successor.plan.number))
      this.end(live, this.durableState(live) !== "announced" && !this.leadsTo(live, successor))
    this.forgetUnreachable()
  }

  /** Returns true if this node has seen the end of every epoch from `live` up to `successor`. */
  private leadsTo(live: LiveEpoch, successor: LiveEpoch): boolean {
    if (live === successor) return true
    const next = [...this.live.values()].find(({ plan }) => this.isFollowedBy(live, plan))
    return next !== undefined && this.durableState(live) === "over" && this.leadsTo(next, successor)
  }

  /** Returns a member's last known state. Without a status, only epoch 1 counts as active. */
  private durableState({ plan, statuses }: LiveEpoch, member = this.self): EpochState {
    const first = plan.number === 1 ? "active" : "announced"
    return statuses[plan.system.rank(member)]?.state ?? first
  }

  /** Starts an epoch from its predecessor's final state, or without it if that is not needed. */
  private tryBegin(live: LiveEpoch): void {
    const endpoint = this.getNode(live)?.endpoint
    if (endpoint === undefined || live.hasInherited) return
    const earlier = this.getEarlier(live.plan.number)
    const predecessor = earlier.find((it) => this.isFollowedBy(it, live.plan))
    if (predecessor !== undefined && this.hasFinalState(predecessor)) {
      if (endpoint.awaitsState) {
        live.hasInherited = true
        endpoint.inherit(this.getNode(predecessor)!.engine)
      } else if (live.requested === undefined && this.lacksState(live)) {
        // The replica is waiting for a state transfer whose sources may have failed. Restart it,
        // because it can take this node's own copy of the state only before it starts.
        this.suspend(live.plan)
        this.add(live.plan)
      }
      return
    }
    if (!endpoint.awaitsState) return
    const isNewMember = predecessor === undefined && earlier.every((it) => this.isStranded(it))
    // An epoch with a checkpoint has its own state and needs no earlier WAL. Earlier epochs may
    // still be present, because a crash can interrupt their deletion.
    if (isNewMember || this.mustFetch(live) || !this.lacksState(live)) endpoint.inherit(undefined)
  }

  /** Returns true if a correct peer has the state, and this node cannot finish the last epoch. */
  private mustFetch(live: LiveEpoch): boolean {
    if (this.durableState(live) !== "announced" || !hasBegunElsewhere(live)) return false
    const last = this.getEarlier(live.plan.number).findLast(({ plan }) => this.isTakingOver(plan))
    return (
      last === undefined || this.isCutOff(last) || this.getNode(last)?.endpoint.isStalled === true
    )
  }

  private hasFinalState(live: LiveEpoch): boolean {
    const isOver = this.durableState(live) === "over"
    return isOver && this.getNode(live)?.endpoint.awaitsState === false && !this.lacksState(live)
  }

  private getNode({ plan }: LiveEpoch): EpochNode | undefined {
    return this.ports.getNode(plan.number)
  }
  /** See `EngineStatus.lacksState`. */
  private lacksState(live: LiveEpoch): boolean {
    return this.getNode(live)?.engine.status.lacksState !== false
  }

  /** Switches to the successor that the decided stop sign names, overriding any earlier choice. */
  private followStopSign(live: LiveEpoch): void {
    const reported = live.statuses.flatMap((status) => status?.next ?? [])
    const known = [...this.plans, ...this.suspended.values()].map(
      ({ encodedConfig }) => encodedConfig
    )
    const engine = this.getNode(live)?.engine
    const chosen = [...reported, ...known].find((it) => engine?.isNextEpoch(it))
    if (chosen === undefined || bytesEqual(chosen, getNextEpoch(live))) return
    const [next, previousChoice] = [
      this.ports.parsePlan(chosen),
      this.ports.parsePlan(getNextEpoch(live))
    ]
    if (next === undefined) return
    this.add(next)
    this.enter(live, { state: "closing", next: chosen })
    if (previousChoice !== undefined) this.suspend(previousChoice)
  }

  /**
   * Returns true if this node may never finish `live`, because a correct member of a later epoch
   * has already ended `live` and so serves it no longer. One report of its end is enough if a later
   * epoch is established.
   *
   * With state machines, this matters if the node lacks the final state. The node cannot tell
   * whether the next epoch inherited the state or was started without it by `quorate recover`.
   * Without state machines, it matters only if the node is stalled at the startup barrier.
   */
  private isLost(live: LiveEpoch): boolean {
    if (live.ended.count === 0 || this.isSuccessorDisputed(live)) return false
    const { number } = live.plan
    if (!this.ports.inheritsState) {
      const state = this.durableState(live)
      return (
        (state === "active" || state === "closing") &&
        this.getNode(live)?.endpoint.isStalled === true &&
        this.plans.some((plan) => plan.number > number && this.hasPassed(live, plan))
      )
    }
    const next = this.plans.find((plan) => plan.number > number)
    if (this.durableState(live) === "over" && !this.lacksState(live)) return false
    const later = [...this.live.values()].filter(({ plan }) => plan.number > number)
    return this.hasPassed(live, next) || later.some((it) => this.hasReplaced(it, live))
  }

  /**
   * Returns true if the members that have ended `live` disagree about what follows it. This node
   * then keeps the epoch, because only its links can bring further reports. The wait is bounded,
   * because the members that could settle the dispute may have been shut down.
   */
  private isSuccessorDisputed(live: LiveEpoch): boolean {
    const { number, system } = live.plan
    const named = live.successors.filter((next) => next !== undefined)
    if (named.length === 0 || !this.hasUnknownSuccessor(live)) return false
    if (this.nowMs() >= live.endedMs + 2 * this.limits.epochLingerMs) return false
    if (named.some((next) => system.oneCorrect.has(findSupporters(live, next)))) return false
    return ![...this.live.values()].some((it) => it.plan.number > number && hasBegunElsewhere(it))
  }

  /** Returns true if a correct member vouches that `later` no longer needs the earlier epoch. */
  private hasReplaced(later: LiveEpoch, { plan, ended }: LiveEpoch): boolean {
    const { system } = later.plan
    const established = later.established.ranks().map(system.member)
    const members = [...established, ...ended.ranks().map(plan.system.member)]
    return this.needsEstablishing(later) && system.isQuorum(members, system.oneCorrect)
  }

  /** Returns true if a correct member that also belongs to `next` has ended the given epoch. */
  private hasPassed({ plan: { system }, ended }: LiveEpoch, next: EpochPlan | undefined): boolean {
    if (next === undefined) return false
    const staying = ended.ranks().filter((rank) => next.system.rank(system.member(rank)) >= 0)
    return system.oneCorrect.has(RankSet.of(system.size, staying))
  }

  /** Returns true if the group has moved on without this announced epoch. */
  private isAbandoned(live: LiveEpoch): boolean {
    const { number, system } = live.plan
    if (this.canFollow(number)) return false
    // A later epoch has begun. Stop consulting the peers' statuses after a while, because a
    // Byzantine member could claim forever that it still uses this epoch.
    if (number < this.lastBegun && this.hasLingered(live, 2)) return true
    const isPassed = this.isPassed(number)
    const isActive = live.statuses.some((status) => status?.state === "active")
    if (this.ports.inheritsState) return isPassed && !isActive
    // A call finishes in the epoch in which it began, so a closing member may still need this node.
    const isClosing = live.statuses.some(
      (status, rank) => status?.state === "closing" && !live.ended.has(rank)
    )
    // A restarted node does not know its peers' statuses until its links are up.
    const isUnused = this.hasLingered(live) && !isActive && !isClosing
    return (isPassed && isUnused) || system.oneCorrect.has(live.ended)
  }

  /** Returns true if a later epoch is known to have begun. */
  private isPassed(number: number): boolean {
    const later = [...this.live.values()].filter(({ plan }) => plan.number > number)
    return number < this.lastBegun || later.some((it) => this.durableState(it) !== "announced")
  }

  /** Returns true if the epoch has been open for long enough that its links should be up. */
  private hasLingered({ openedMs }: LiveEpoch, times = 1): boolean {
    return this.nowMs() >= openedMs + times * this.limits.epochLingerMs
  }

  /** Returns true for an announced epoch of which the other members have probably never heard. */
  private isStranded(live: LiveEpoch): boolean {
    return this.durableState(live) === "announced" && this.isCutOff(live)
  }

  /** Returns true if the epoch has had time to connect, but lacks links to a quorum. */
  private isCutOff(live: LiveEpoch): boolean {
    return this.hasLingered(live) && !this.hasQuorumLinks(live.plan)
  }

  /** Returns true if this host and its connected peers form every kind of quorum in the epoch. */
  private hasQuorumLinks({ number, system }: EpochPlan): boolean {
    const up = new RankSet(system.size)
    for (const [rank, node] of system.members.entries())
      if (node === this.self || this.isUp(number, node)) up.add(rank)
    return listQuorums(system).every((quorum) => quorum.has(up))
  }

  /** Returns true if the epoch has an open channel to the member. */
  private isUp(number: number, member: NodeId): boolean {
    return this.ports.getNode(number)?.endpoint.channelTo(member) !== undefined
  }

  /**
   * Ends a canceled epoch that the group has passed, so that its new members learn of this. The
   * group may be running any other one, which therefore resumes once no earlier epoch can tell.
   */
  private reviewCanceled(plan: EpochPlan): void {
    const { number } = plan
    const states = this.getEarlier(number).map((it) => this.durableState(it))
    if (number <= this.lastEnded || states.includes("active") || states.includes("closing")) return
    if (this.isPassed(number)) {
      this.suspended.delete(number)
      if (states.length === 0) this.lastEnded = Math.max(this.lastEnded, number)
      this.ports.drop(number)
    } else if (!this.canFollow(number) && this.live.size > 0 && plan.system.rank(this.self) >= 0)
      this.add(plan)
  }

  /** Returns true if the given plan is the successor of `live`. */
  private isFollowedBy(live: LiveEpoch, { encodedConfig }: EpochPlan): boolean {
    return bytesEqual(getNextEpoch(live), encodedConfig)
  }

  private tryActivate(live: LiveEpoch): void {
    const { plan } = live
    const isNext = [...this.live.values()].some((it) => this.isFollowedBy(it, plan))
    const isActive = hasBegunElsewhere(live)
    if (!live.shouldActivate && !isNext && !isActive) return
    if (!this.hasQuorumLinks(plan)) return
    if (this.ports.inheritsState) {
      const active = this.getEarlier(plan.number).filter((it) => this.durableState(it) === "active")
      if (active.some(({ encoded }) => !encoded)) return
      const isOperatorRequest = !isNext && !isActive
      if (isOperatorRequest && active.some((it) => this.waitsForState(it, live))) return
      this.closeBefore(plan)
      if (this.lacksState(live)) return
    }
    this.advance(live, { state: "active", next: NO_BYTES })
  }

  /** Encodes and offers the state ahead of a handoff, to shorten the pause between epochs. */
  private prepareNext(live: LiveEpoch): void {
    const { number } = live.plan
    const later = [...this.live.values()].filter(({ plan }) => plan.number > number)
    if (!this.ports.inheritsState || later.length === 0) return
    const engine = this.getNode(live)?.engine
    // Each call encodes part of the state, and the last call returns true.
    if (engine?.preEncodeStates() === true) live.encoded = true
    if (!live.encoded) return
    // Offer the state in every later epoch, because the successor is not certain until the stop
    // sign has been applied.
    for (const next of later) {
      const transfer = this.getNode(next)?.transfer
      const isRequested = next.plan.system.members.some((it) => transfer?.hasFetched(it) === false)
      const states = isRequested && !next.offered ? engine?.getHandoffSnapshots() : undefined
      if (states === undefined) continue
      for (const [protocol, state] of states) transfer!.offer(protocol, state)
      next.offered = true
    }
  }

  /** Lets a new member download most of the state before quorums start to depend on it. */
  private prefetch(live: LiveEpoch): void {
    if (!this.ports.inheritsState || this.canFollow(live.plan.number) || !this.lacksState(live))
      return
    if (!hasBegunElsewhere(live)) this.getNode(live)?.endpoint.prefetch()
  }

  /** Returns true if a member of `next` is new or has lost its disk, and still needs the state. */
  private waitsForState(live: LiveEpoch, next: LiveEpoch): boolean {
    const { number, system } = next.plan
    return system.members.some((node) => {
      if (node === this.self) return false
      const hasFetched = this.getNode(next)?.transfer.hasFetched(node)
      // The wait is bounded, or a faulty member could block reconfiguration by fetching forever.
      if (hasFetched === false && this.isUp(number, node))
        return !this.hasLingered(next, FETCH_LINGERS_MAX)
      // A member that has not connected may never do so, and gets a shorter wait.
      const isNew = hasFetched === false || live.plan.system.rank(node) < 0
      return hasFetched !== true && isNew && !this.hasLingered(next)
    })
  }

  /** Moves to a successor that a correct member has chosen. The highest epoch number prevails. */
  private follow(live: LiveEpoch): void {
    for (const status of live.statuses) {
      if (status === undefined || !hasReached(status.state, "closing")) continue
      if (!live.plan.system.oneCorrect.has(findSupporters(live, status.next))) continue
      if (this.moveTo(live, status.next)) return
    }
    // If operators abandoned one change and started another, the closing members may be split so
    // that neither successor has enough support. As long as a correct member is closing, this node
    // proposes the latest epoch that was announced to it. Nobody may have activated that epoch, so
    // it begins only if the stop sign selects it.
    const lastAnnounced = this.plans.findLast((plan) => plan.number > live.plan.number)
    if (!this.ports.inheritsState || lastAnnounced === undefined) return
    if (live.plan.system.oneCorrect.has(live.membersAt("closing"))) this.close(live, lastAnnounced)
  }

  /**
   * Closes `live` at a departing member once a correct member of an activated successor has closed
   * it. The continuing members may weigh too little in `live` to trigger {@link follow}, and then
   * cannot order the stop sign without this node. The operator's activation authorizes the change,
   * so the successor's quorum system determines only its timing.
   */
  private followContinuing(live: LiveEpoch): void {
    for (const next of this.foreign.values()) {
      if (!this.activatedForeign.has(next)) continue
      const ranks = live.membersAt("closing", next.encodedConfig).ranks()
      const closing = ranks.map((rank) => live.plan.system.member(rank))
      if (next.system.isQuorum(closing, next.system.oneCorrect)) this.closeBefore(next)
    }
  }

  /** Moves to the described epoch and returns true, if it is newer than the current successor. */
  private moveTo(live: LiveEpoch, description: Uint8Array): boolean {
    const last = this.ports.parsePlan(getNextEpoch(live)) ?? live.plan
    const next = this.ports.parsePlan(description)
    if (next === undefined || next.number <= last.number) return false
    // This node may know a different configuration with the same number. With state machines it
    // keeps that one, which the stop sign may still select, but must not activate it here.
    if (this.ports.inheritsState) this.add(next)
    else this.adopt(next)
    if (this.plans.some((it) => bytesEqual(it.encodedConfig, description)))
      this.activate(next.number)
    // Closing a lost epoch would propose a stop sign, which claims that `next` inherits its state.
    if (this.ports.inheritsState && !this.isLost(live)) this.closeBefore(next)
    return true
  }

  private closeBefore(next: EpochPlan): void {
    for (const live of this.live.values())
      if (live.plan.number < next.number) this.close(live, next)
  }

  private close(live: LiveEpoch, next: EpochPlan): void {
    if (this.durableState(live) !== "active") return
    if (this.ports.inheritsState && !preservesState(live.plan, next)) return
    this.advance(live, { state: "closing", next: next.encodedConfig })
  }

  /**
   * Moves an epoch without state machines from `closing` to `over` once its successor is viable.
   */
  private tryEnd(live: LiveEpoch): void {
    if (this.ports.inheritsState) return
    if (this.nowMs() < live.closedMs + this.limits.epochLingerMs) return
    const { system } = live.plan
    const { next } = live.statuses[system.rank(this.self)]!
    // Count a closing member even if it names a different successor. After an abandoned change, the
    // members may never agree on one, and waiting for agreement would keep this epoch open forever.
    const closing = live.membersAt("closing")
    for (const rank of live.ended.ranks()) closing.add(rank)
    // A member that belongs to both epochs closes the old one only after it has linked to a quorum
    // of the new one. A departing member makes no such check, so its status proves nothing.
    const plan = this.ports.parsePlan(next)
    const includesRemainingMember = closing
      .ranks()
      .some((rank) => plan!.system.rank(system.member(rank)) >= 0)
    const successor = [...this.live.values()].find((it) => this.isFollowedBy(live, it.plan))
    const isSuccessorActive =
      successor?.plan.system.quorum.has(successor.membersAt("active")) === true
    if (
      !isSuccessorActive &&
      !(includesRemainingMember && system.quorum.has(closing)) &&
      !this.hasPassed(live, plan)
    )
      return
    this.advance(live, { state: "over", next })
  }

  /**
   * Ends an epoch once no member or client can still need its messages or replies.
   *
   * Waiting for `lingerMs` is not enough, because this host's clock may be fast, so a quorum of the
   * next epoch must also be done with `live`. Earlier epochs end first, because a restart remembers
   * only the highest ended epoch number and treats all lower numbers as ended. The WAL is deleted
   * only if that quorum has reported the status `over` to this host, and is quarantined otherwise.
   */
  private tryDrop(live: LiveEpoch): void {
    const { number, system } = live.plan
    if (this.nowMs() < live.closedMs + this.lingerMs) return
    const over = live.membersAt("over")
    const { next } = live.statuses[system.rank(this.self)]!
    const isConfirmed = this.hasNextQuorum(live, over, next)
    for (const rank of live.ended.ranks()) over.add(rank)
    if (!this.hasNextQuorum(live, over, next) && !this.hasPassed(live, this.ports.parsePlan(next)))
      return
    // An epoch with state machines has no work left after its stop sign.
    const isIdle = this.ports.inheritsState || this.getNode(live)?.core.isDrained !== false
    const isFullyDrained = system.all.has(over) && isIdle && this.getEarlier(number).length === 0
    if (!isFullyDrained && this.nowMs() < live.closedMs + 2 * this.lingerMs) return
    if (!this.isNextCheckpointed(live, next) || !this.prepareToEnd(number)) return
    if (!isIdle) this.ports.report(`abandoning unfinished work: epoch ${number} is ending`)
    this.endBefore(live)
    this.end(live, !isConfirmed)
  }

  /**
   * How long an epoch that is over waits for clients and unreachable members. When the host already
   * has `EPOCHS_MAX` epochs, a lingering epoch blocks the next change. The epoch then waits only
   * until calls with the default deadline expire.
   */
  private get lingerMs(): number {
    const { epochLingerMs } = this.limits
    const isFull = this.live.size + this.foreign.size >= EPOCHS_MAX
    return this.ports.inheritsState && isFull
      ? Math.min(CALL_TIMEOUT_MS, epochLingerMs)
      : epochLingerMs
  }

  /**
   * Requests a checkpoint of the next epoch, and returns true once it exists or is not needed.
   * Members stagger their checkpoints by rank, so that they do not all slow down at once.
   */
  private isNextCheckpointed(
    { plan: { system }, closedMs }: LiveEpoch,
    description: Uint8Array
  ): boolean {
    const next = this.ports.parsePlan(description)
    if (!this.ports.inheritsState || next === undefined || !this.live.has(next.number)) return true
    const staggerMs = (this.lingerMs * system.rank(this.self)) / system.size
    if (this.nowMs() < closedMs + this.lingerMs + staggerMs) return false
    // Until the next epoch has its own checkpoint, a restart needs the previous epoch's state.
    return this.ports.getNode(next.number)?.core.ensureCheckpoint() === true
  }

  /** Ends every epoch up to `last`, and quarantines those that have had a state here. */
  private endUpTo(last: number): void {
    for (const live of this.getEarlier(last + 1))
      this.end(live, this.durableState(live) !== "announced")
  }

  /**
   * Returns true once the WALs of the epochs up to `last` hold nothing that must outlive them: the
   * pending Effects have succeeded, and a later epoch has taken over the gaps.
   */
  private prepareToEnd(last: number): boolean {
    const hasBegun = (live: LiveEpoch): boolean => this.durableState(live) !== "announced"
    const later = this.getEarlier(Number.POSITIVE_INFINITY).filter(({ plan }) => plan.number > last)
    // An announced epoch may not be able to begin until the earlier ones have ended.
    const newest = later.findLast(hasBegun) ?? later[0]
    const heir = newest && this.getNode(newest)
    return this.getEarlier(last + 1).every((live) => {
      if (this.getNode(live)?.core.hasPendingEffects === true) return false
      const gaps = this.countFinalGaps(live)
      return gaps === 0 || heir === undefined || heir.core.inheritGaps(live.plan.number, gaps)
    })
  }

  private countFinalGaps(live: LiveEpoch): number {
    const { system } = live.plan
    const over = live.membersAt("over")
    // An epoch that is only announced here may have run without this node.
    const wasPresent =
      this.durableState(live) === "announced"
        ? over.count === 0 && !system.oneCorrect.has(live.ended)
        : system.quorum.has(over)
    return this.getNode(live)?.engine.status.countFinalGaps(wasPresent) ?? 0
  }

  private end(live: LiveEpoch, shouldQuarantine: boolean): void {
    const { number } = live.plan
    // A restart would otherwise forget that this epoch has ended, and open it with an empty WAL.
    const isOutOfOrder =
      this.durableState(live) !== "announced" && this.getEarlier(number).length > 0
    if (isOutOfOrder || !this.prepareToEnd(number)) return
    // A node that leaves the group has no later epoch to inherit its gaps, so it logs them.
    if (Math.max(...this.live.keys()) === number && this.countFinalGaps(live) > 0)
      this.ports.report(`this node may have missed decisions: epoch ${number} has ended with gaps`)
    const named = this.ports.parsePlan(getNextEpoch(live))
    const next = (named ?? this.plans.find((plan) => plan.number > number))?.encodedConfig
    this.live.delete(number)
    this.lastEnded = Math.max(this.lastEnded, number)
    if (named !== undefined && this.isSuccessorConfirmed(live))
      this.lastBegun = Math.max(this.lastBegun, named.number)
    if (shouldQuarantine) this.ports.quarantine(number, next)
    else this.ports.drop(number)
    this.forgetUnreachable()
  }

  /** Returns false if the successor of `live` may be no more than this node's own proposal. */
  private isSuccessorConfirmed(live: LiveEpoch): boolean {
    if (this.ports.inheritsState) return this.durableState(live) === "over"
    const self = live.plan.system.rank(this.self)
    return findSupporters(live, getNextEpoch(live))
      .ranks()
      .some((rank) => rank !== self)
  }

  /** Forgets the foreign and canceled epochs that cannot follow any epoch that runs here. */
  private forgetUnreachable(): void {
    for (const known of this.foreign.keys()) if (!this.canFollow(known)) this.foreign.delete(known)
    for (const known of [...this.suspended.keys()].filter((it) => it <= this.lastEnded)) {
      this.suspended.delete(known)
      this.ports.drop(known)
    }
  }

  /**
   * Returns true if enough of the successor's members are done with `live` for it to be deleted.
   */
  private hasNextQuorum(live: LiveEpoch, over: RankSet, description: Uint8Array): boolean {
    const next = this.ports.parsePlan(description)
    if (next === undefined) return false
    const ready = new RankSet(next.system.size)
    const successor = this.ports.inheritsState ? this.live.get(next.number) : undefined
    // This node activates the successor only once it has the state there. Until then, it may still
    // need to take the state from `live`.
    if (successor !== undefined && this.durableState(successor) === "announced") return false
    if (successor !== undefined && !this.mayLeaveBehind(successor)) return false
    const active = successor?.membersAt("active")
    // A member that has already ended the successor holds the state of an even later epoch.
    for (const rank of successor?.ended.ranks() ?? []) active!.add(rank)
    for (const [rank, node] of next.system.members.entries()) {
      const previousRank = live.plan.system.rank(node)
      // A departing host does not run the successor, so it never learns whether a new member has
      // the state. It assumes that the new member does not.
      const isNewMemberReady = active?.has(rank) ?? !this.ports.inheritsState
      if (previousRank < 0 ? isNewMemberReady : over.has(previousRank)) ready.add(rank)
    }
    return this.isSelfSufficient(next.system, ready)
  }

  /** Returns true if an epoch no longer needs its predecessors once these members have begun it. */
  private isSelfSufficient(system: QuorumSystem, members: RankSet): boolean {
    if (!system.quorum.has(members)) return false
    // Members without the state must not be able to decide anything alone.
    const others = members.complement()
    return !this.ports.inheritsState || !listQuorums(system).some((quorum) => quorum.has(others))
  }

  private advance(live: LiveEpoch, to: Omit<EpochStatus, "kind">): void {
    if (live.requested !== undefined && hasReached(live.requested.state, to.state)) return
    this.enter(live, to)
  }
  /** Tells the engine to enter a state. {@link handleStatus} is called once that is durable. */
  private enter(live: LiveEpoch, to: Omit<EpochStatus, "kind">): void {
    live.requested = to
    this.getNode(live)?.core.advanceEpoch({ kind: "epoch", ...to })
  }

  private nowMs(): number {
    return this.ports.clock.nowMs()
  }
}

/** Returns the members that have closed or ended the epoch in favor of the successor `next`. */
const findSupporters = (live: LiveEpoch, next: Uint8Array): RankSet =>
  findMatchingRanks(live.successors, next).unionWith(live.membersAt("closing", next))

/** Returns true if a correct member has activated the epoch. */
const hasBegunElsewhere = (live: LiveEpoch): boolean =>
  live.plan.system.oneCorrect.has(live.membersAt("active"))

/** Returns true if a correct member has reported the end of the epoch. */
const hasEndedElsewhere = ({ plan, ended }: LiveEpoch): boolean => plan.system.oneCorrect.has(ended)

/** Returns the successor's description, which is empty until a successor has been chosen. */
const getNextEpoch = ({ requested }: LiveEpoch): Uint8Array => requested?.next ?? NO_BYTES

/** Returns false if new members, which lack the previous epoch's state, form a quorum alone. */
const preservesState = (previous: EpochPlan, { system }: EpochPlan): boolean => {
  const added = system.members.filter((node) => previous.system.rank(node) < 0)
  const newcomers = RankSet.of(system.size, added.map(system.rank))
  return !listQuorums(system).some((quorum) => quorum.has(newcomers))
}
