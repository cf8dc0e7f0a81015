import { isDataLoss } from "../../../base/errorMessage.ts"
import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import {
  EMPTY_MANIFEST,
  type Manifest,
  Membership,
  type MembershipPorts
} from "../../../server/membership/membership.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import type { MethodId } from "../../../wire/messages/message.ts"
import type { Outages } from "../adversary/outages.ts"
import { SimKeys } from "../network/simKeys.ts"
import type { SimMembership } from "../network/simMembership.ts"
import { getSigner, parsePlan } from "../network/simPlans.ts"
import { START_MS } from "../network/world.ts"
import { runUntilKilled } from "../time/processKilled.ts"
import type { SimEpoch } from "./simEpoch.ts"
import type { SimReplica } from "./simReplica.ts"
import type { DurableWrite } from "./simStorage.ts"

export interface SimHostOptions {
  readonly node: NodeId
  readonly limits: Limits
  /** The protocols whose states carry over to the next epoch. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly random: Prng
  readonly outages: Outages
  /** All epochs of the run, in order. */
  readonly epochs: ReadonlyArray<SimEpoch>
  /** The network for membership changes. It is absent if the run has only one epoch. */
  readonly network: SimMembership | undefined
  /** Creates the node for one epoch, which calls `onHalt` in addition to its own ports. */
  readonly makeNode: (epoch: SimEpoch, onHalt: () => void) => SimReplica
}

/** The timing of a disk rollback, in milliseconds. See {@link SimHost.rollBackDisk}. */
export interface DiskRollback {
  readonly ageMs: number
  readonly downMs: number
  readonly backMs: number
}

/**
 * A simulated machine, and the target of crashes and disk faults. It runs one node for each epoch
 * of which it is a member, and manages those nodes with the production `Membership` class.
 */
export class SimHost {
  readonly node: NodeId
  /** Nodes by epoch, until the epoch ends at this host. */
  readonly nodes = new Map<number, SimReplica>()
  crashes = 0
  /** Called after each write that the host or one of its nodes has made durable. */
  onDurable: (write: DurableWrite) => void = () => {}
  /** Called with the node of each epoch that the host begins to open. */
  onOpening: (node: SimReplica) => void = () => {}
  private readonly options: SimHostOptions
  /** What the disk holds besides the logs. */
  manifest: Manifest<EpochPlan>
  /** Absent while the host is down. */
  membership: Membership<EpochPlan> | undefined
  /** The node of an epoch that is being opened. A crash discards it. */
  private opening: { readonly number: number; readonly node: SimReplica } | undefined
  /** The functions that withdraw the operator's requests. */
  private requests: ReadonlyArray<(() => void) | undefined> = []
  /** Counts starts and crashes, so that timers of an earlier process do nothing. */
  private incarnation = 0
  private failedDownMs = 0
  private isDecommissioned = false

  constructor(options: SimHostOptions) {
    this.options = options
    this.node = options.node
    const first = options.epochs[0]!
    const isFounder = first.plan.system.rank(this.node) >= 0
    const founded = { root: first.plan, opened: 1, live: [first.plan] }
    this.manifest = isFounder ? { ...EMPTY_MANIFEST, ...founded } : EMPTY_MANIFEST
    if (isFounder) this.nodes.set(1, this.makeNode(1))
    options.outages.add(this)
  }

  /** A decommissioned host does not count, because it has left the group. */
  get isDown(): boolean {
    if (this.isDecommissioned) return false
    return this.membership === undefined || [...this.nodes.values()].some(({ isDown }) => isDown)
  }

  /** False if too many other hosts are down. Crashes and disk faults then have no effect. */
  get mayCrash(): boolean {
    return this.options.outages.allows(this.node)
  }

  /** Returns true if the host is running, and will never take part in the epoch again. */
  hasEnded(epoch: number): boolean {
    const { opened, live } = this.manifest
    const isLive = live.some(({ number }) => number === epoch)
    return this.membership !== undefined && epoch <= opened && !isLive
  }

  boot(): void {
    if (this.isDecommissioned) return
    // The host may already be running, but a test may have crashed one of its nodes.
    if (this.membership === undefined) this.startMembership()
    else return this.forEachNode((node) => node.boot())
    if (this.isGone) this.crash()
  }

  private startMembership(): void {
    const { node: self, manifest } = this
    const { random, limits, epochs, protocols, network } = this.options
    const { time } = epochs[0]!.world
    const incarnation = ++this.incarnation
    const ports = this.makePorts((delayMs, then) =>
      time.after(delayMs, () => void (incarnation === this.incarnation && then()))
    )
    const signer = network && getSigner(self)
    const membership = new Membership({ self, signer, protocols, limits, manifest, ports })
    this.membership = membership
    this.forEachNode((node) => node.boot())
    if (network === undefined || incarnation !== this.incarnation) return
    network.attach(self, membership)
    const tick = (): void => {
      if (incarnation !== this.incarnation) return
      // A node that was killed on its own has lost the state that it was about to log.
      if (this.opening?.node.alive === false) return this.restart(0)
      try {
        runUntilKilled(() => membership.tick())
      } catch (error) {
        // A Byzantine node that has claimed to run an epoch finds its own disk stale.
        if (!isDataLoss(error) || !network.isByzantine(self)) throw error
      }
      for (const node of this.nodes.values())
        node.hasEnded ||= node.running?.engine.status.epoch.state === "over"
      time.after(limits.tickMs, tick)
    }
    time.after(random.below(limits.tickMs), tick)
  }

  /** True if the host is decommissioned, or refuses to start because it has lost its WAL. */
  get isGone(): boolean {
    return this.isDecommissioned || [...this.nodes.values()].some(({ lostWal }) => lostWal)
  }

  /** Shuts the host down permanently. */
  decommission(): void {
    this.options.epochs[0]!.world.record("decommissioned", this.node, 0)
    this.isDecommissioned = true
    this.kill()
    this.markFaulty()
  }

  crash(): void {
    if (this.mayCrash) this.kill()
  }

  private kill(): void {
    this.incarnation++
    if (this.membership !== undefined) this.options.network?.detach(this.node)
    this.membership = undefined
    this.requests = []
    this.opening?.node.crash()
    this.opening = undefined
    this.forEachNode((node) => node.crash())
  }

  forEachNode(act: (node: SimReplica) => void): void {
    for (const node of this.nodes.values()) act(node)
  }

  /** Kills the host and restarts it after `downMs`. */
  restart(downMs: number): void {
    if (this.membership === undefined || !this.mayCrash) return
    this.kill()
    this.crashes++
    this.options.epochs[0]!.world.time.after(downMs, () => this.boot())
  }

  /** Makes the next write fail, after which the host halts and restarts `downMs` later. */
  failDisk(downMs: number): void {
    if (!this.mayCrash) return
    this.failedDownMs = downMs
    this.forEachNode((node) => node.failDisk(downMs))
  }
  /**
   * Restarts the host with an empty disk, on which it must refuse to start.
   *
   * @param reinitialize whether an operator then forces it to start as a new node, which is unsafe
   * because it forgets the messages that it has sent
   */
  loseDisk(downMs: number, reinitialize: boolean): void {
    if (!this.mayCrash) return
    const { time } = this.options.epochs[0]!.world
    this.restart(downMs)
    this.forEachNode((node) => node.loseDisk())
    this.markFaulty()
    if (!reinitialize) return
    time.after(downMs, () => {
      this.forEachNode((node) => node.initDisk())
      this.boot()
    })
  }

  /** Counts the host as faulty in all epochs, including those that begin later. */
  private markFaulty(): void {
    for (const { checkers } of this.options.epochs) checkers.onStateLost(this.node)
  }

  /**
   * Simulates restoring a stale backup: copies the disks now, and restarts from the copies after
   * `ageMs`. The newest disks are put back after another `backMs`, or never if that is 0.
   */
  rollBackDisk({ ageMs, downMs, backMs }: DiskRollback, onRollback: () => void): void {
    const { time } = this.options.epochs[0]!.world
    const older = new Map([...this.nodes.values()].map((node) => [node, node.copyDisk()]))
    time.after(ageMs, () => {
      // If an epoch began after the backup, a temporary rollback would pair the old epoch's stale
      // WAL with the new epoch's current WAL. A real backup covers the whole data directory and
      // cannot produce that combination, so skip the fault.
      const hasAll = [...this.nodes.values()].every((node) => older.has(node))
      if ((backMs > 0 && !hasAll) || !this.mayCrash) return
      onRollback()
      this.restart(downMs)
      for (const rollBack of older.values()) rollBack(backMs === 0)
      if (backMs === 0) {
        // The backup contains no WAL for epochs that began after it was taken.
        for (const node of this.nodes.values()) if (!older.has(node)) node.loseDisk()
        this.markFaulty()
        return
      }
      time.after(backMs, () => {
        // A host that runs on the copy counts as down, so this skips only what needs no undoing.
        if (!this.mayCrash) return
        this.restart(downMs)
        this.forEachNode((node) => node.restoreDisk())
      })
    })
  }

  /** Replaces the changes that the operator is asking this host for. A restart forgets them. */
  request(plans: ReadonlyArray<EpochPlan>): void {
    const earlier = this.requests
    this.requests = plans.map((plan) => this.membership?.request(plan))
    for (const withdraw of earlier) withdraw?.()
  }

  private makeNode(number: number): SimReplica {
    const onHalt = () => this.restart(this.failedDownMs)
    return this.options.makeNode(this.options.epochs[number - 1]!, onHalt)
  }

  private makePorts(
    later: (delayMs: number, then: () => void) => void
  ): MembershipPorts<EpochPlan> {
    const { epochs, network } = this.options
    const { time, record } = epochs[0]!.world
    const from = this.node
    return {
      clock: { nowMs: () => START_MS + time.nowMs },
      verify: new SimKeys().verifySync,
      parsePlan: (config) => parsePlan(epochs, config),
      requestStatus: (peer, request, done) =>
        network!.requestStatus(from, peer, request, (result) => later(0, () => done(result))),
      requestRange: (peer, range, done) =>
        network!.requestRange(from, peer, range, (result) => later(0, () => done(result))),
      save: (manifest) => {
        for (const { plan } of manifest.chain) network!.onCertified(from, plan)
        this.manifest = manifest
        this.onDurable("manifest")
      },
      create: ({ number }) => {
        this.opening = { number, node: this.makeNode(number) }
        this.opening.node.create()
        this.onOpening(this.opening.node)
      },
      // This is `undefined` while a node that was killed on its own is waiting to restart.
      getNode: (number) =>
        (this.opening?.number === number ? this.opening.node : this.nodes.get(number))?.running,
      start: ({ number }, isFirstTime) => {
        const { node } = this.opening!
        record("epoch opened", from, number)
        this.opening = undefined
        this.nodes.set(number, node)
        node.start(isFirstTime)
      },
      disconnect: ({ number }) => {
        record("epoch disconnected", from, number)
        epochs[number - 1]!.checkers.epochEndedMs.set(from, time.nowMs)
        this.nodes.get(number)!.disconnect()
      },
      stop: ({ number }) => this.drop(number),
      report: (what) => record(what, from, 0)
    }
  }

  private drop(number: number): void {
    this.options.epochs[number - 1]!.world.record("epoch ended", this.node, number)
    this.nodes.get(number)!.end()
    this.nodes.delete(number)
  }
}
