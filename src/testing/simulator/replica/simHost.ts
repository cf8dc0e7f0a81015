import { bytesEqual } from "../../../base/bytes.ts"
import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { type EpochPorts, Epochs } from "../../../server/membership/epochs.ts"
import type { ReplicaPorts } from "../../../server/ports.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import type { EpochState } from "../../../wire/messages/epochStatus.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { START_MS, type World } from "../network/world.ts"
import type { SimReplica } from "./simReplica.ts"

/** One epoch, with its own network and checkers. */
export interface SimEpoch {
  /** True if the operator abandons the membership change that leads to this epoch. */
  readonly abandoned: boolean
  readonly plan: EpochPlan
  readonly world: World
  readonly checkers: Checkers
}

/** Finds an epoch by its description, the bytes with which nodes announce it to each other. */
export const findPlan = (
  epochs: ReadonlyArray<SimEpoch>,
  description: Uint8Array
): EpochPlan | undefined =>
  epochs.find(({ plan }) => bytesEqual(plan.encodedConfig, description))?.plan

/** The callbacks through which a node notifies its host. */
export type SimHostPorts = Required<Pick<ReplicaPorts, "epoch">> & Pick<ReplicaPorts, "halt">

export interface SimHostOptions {
  readonly node: NodeId
  readonly limits: Limits
  /** Whether each epoch starts from the final state of its predecessor. */
  readonly inheritsState: boolean
  readonly random: Prng
  /** All epochs of the run, in order. */
  readonly epochs: ReadonlyArray<SimEpoch>
  /** Creates the node for one epoch. The node calls `ports` in addition to its own ports. */
  readonly makeNode: (epoch: SimEpoch, ports: SimHostPorts) => SimReplica
}

/** The timing of a disk rollback, in milliseconds. See {@link SimHost.rollBackDisk}. */
export interface DiskRollback {
  readonly ageMs: number
  readonly downMs: number
  readonly backMs: number
}

/**
 * A simulated machine, and the target of crashes and disk faults. It runs one node for each epoch
 * of which it is a member, and manages those nodes with the production `Epochs` class.
 */
export class SimHost {
  readonly node: NodeId
  /** Nodes by epoch, until the epoch ends at this host. */
  readonly nodes = new Map<number, SimReplica>()
  crashes = 0
  private readonly options: SimHostOptions
  private readonly ended = new Set<number>()
  /** The nodes of canceled epochs. They are stopped, but keep their disks in case they resume. */
  private readonly suspended = new Map<number, SimReplica | undefined>()
  /** The oldest canceled epochs. They keep their disks, but a restarted host does not list them. */
  private readonly forgotten = new Set<number>()
  private epochs: Epochs | undefined
  /** Counts starts and crashes, so that timers of an earlier process do nothing. */
  private incarnation = 0
  private failedDownMs = 0
  private isDecommissioned = false

  constructor(options: SimHostOptions) {
    this.options = options
    this.node = options.node
    const first = options.epochs[0]!
    if (first.plan.system.rank(this.node) >= 0) this.makeNode(first)
  }

  /** Returns true if the host is running and the epoch has ended on it. */
  hasEnded(epoch: number): boolean {
    return this.epochs !== undefined && this.ended.has(epoch)
  }
  /** See {@link Epochs.current}. */
  get current(): Uint8Array | undefined {
    return this.epochs?.current
  }
  getEpochState(epoch: number): EpochState | undefined {
    return this.epochs?.getState(epoch)
  }

  /** The epochs that this host is tracking, including any of which it is not a member. */
  get liveEpochs(): ReadonlyArray<number> {
    return this.epochs?.plans.map(({ number }) => number) ?? [...this.nodes.keys()]
  }

  boot(): void {
    if (this.isDecommissioned) return
    // The host is already running, but a test may have crashed one of its nodes.
    if (this.epochs !== undefined) return this.forEachNode((node) => node.boot())
    const { random, limits, epochs } = this.options
    const { time } = epochs[0]!.world
    const incarnation = ++this.incarnation
    const canceled = [...this.suspended.keys()].filter((number) => !this.forgotten.has(number))
    const suspendedPlans = canceled.map((number) => epochs[number - 1]!.plan)
    const first = Math.min(...this.nodes.keys())
    const ended = Math.max(0, ...[...this.ended].filter((number) => number < first))
    this.epochs = new Epochs(this.node, limits, this.makePorts(), ended, suspendedPlans)
    for (const number of this.nodes.keys()) this.epochs.add(epochs[number - 1]!.plan)
    const tick = (): void => {
      if (incarnation !== this.incarnation) return
      this.epochs!.tick()
      time.after(limits.tickMs, tick)
    }
    if (epochs.length > 1) time.after(random.below(limits.tickMs), tick)
    if (this.isGone) this.crash()
  }

  /** True if the host is decommissioned, or refuses to start because it has lost its WAL. */
  get isGone(): boolean {
    return this.isDecommissioned || [...this.nodes.values()].some(({ lostWal }) => lostWal)
  }

  /** Shuts the host down permanently. */
  decommission(): void {
    this.options.epochs[0]!.world.record("decommissioned", this.node, 0)
    this.isDecommissioned = true
    this.crash()
    this.markFaulty()
  }

  crash(): void {
    this.incarnation++
    this.epochs = undefined
    this.forEachNode((node) => node.crash())
  }

  forEachNode(act: (node: SimReplica) => void): void {
    for (const node of this.nodes.values()) act(node)
  }

  /** Kills the host and restarts it after `downMs`. */
  restart(downMs: number): void {
    if (this.epochs === undefined) return
    this.crash()
    this.crashes++
    this.options.epochs[0]!.world.time.after(downMs, () => this.boot())
  }

  /** Makes the next write fail, after which the host halts and restarts `downMs` later. */
  failDisk(downMs: number): void {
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
    const { time } = this.options.epochs[0]!.world
    this.restart(downMs)
    for (const node of [...this.nodes.values(), ...this.suspended.values()]) node?.loseDisk()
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
  rollBackDisk({ ageMs, downMs, backMs }: DiskRollback): void {
    const { time } = this.options.epochs[0]!.world
    const older = new Map([...this.nodes.values()].map((node) => [node, node.copyDisk()]))
    time.after(ageMs, () => {
      // If an epoch began after the backup, a temporary rollback would pair the old epoch's stale
      // WAL with the new epoch's current WAL. A real backup covers the whole data directory and
      // cannot produce that combination, so skip the fault.
      const hasAll = [...this.nodes.values()].every((node) => older.has(node))
      if (backMs > 0 && !hasAll) return
      this.restart(downMs)
      for (const rollBack of older.values()) rollBack(backMs === 0)
      if (backMs === 0) {
        // The backup contains no WAL for epochs that began after it was taken.
        for (const node of this.nodes.values()) if (!older.has(node)) node.loseDisk()
        this.markFaulty()
        return
      }
      time.after(backMs, () => {
        this.restart(downMs)
        this.forEachNode((node) => node.restoreDisk())
      })
    })
  }

  /** Applies an operator's command, unless the host is down or the command is not applicable. */
  operate(step: "announce" | "activate" | "cancel", plan: EpochPlan): void {
    const { number } = plan
    if (this.epochs === undefined || this.ended.has(number)) return
    const { plans, canceled } = this.epochs
    const isKnown = plans.some((it) => it.number === number)
    const isLate = [...plans, ...canceled].some((it) => it.number >= number)
    if (step === "announce" && !isLate) this.epochs.announce(plan)
    if (step === "activate" && isKnown) this.epochs.activate(number)
    if (step === "cancel" && isKnown) this.epochs.cancel(number)
  }

  /** Handles a member's refusal to connect in an epoch that has ended. `next` is the newest one. */
  onEpochRejected(epoch: number, member: NodeId, next?: Uint8Array): void {
    this.nodes.get(epoch)?.onEpochEnded(member)
    this.epochs?.handleEnded(epoch, member, next)
  }

  private makeNode(epoch: SimEpoch): SimReplica {
    const { number } = epoch.plan
    const node = this.options.makeNode(epoch, {
      epoch: (member, status) => {
        if (member === this.node) {
          epoch.world.record(`epoch ${status.state}`, member, number)
          this.nodes.get(number)!.hasEnded = status.state === "over"
        }
        this.epochs?.handleStatus(number, member, status)
      },
      halt: () => this.restart(this.failedDownMs)
    })
    this.nodes.set(number, node)
    return node
  }

  private makePorts(): EpochPorts {
    const { epochs, inheritsState } = this.options
    const { time, record } = epochs[0]!.world
    return {
      inheritsState,
      // This is `undefined` while a node that was killed on its own is waiting to restart.
      getNode: (number) => this.nodes.get(number)?.running,
      clock: { nowMs: () => START_MS + time.nowMs },
      parsePlan: (description) => findPlan(epochs, description),
      open: ({ number }) => {
        const node = this.nodes.get(number) ?? this.suspended.get(number)
        this.suspended.delete(number)
        this.forgotten.delete(number)
        if (node !== undefined) this.nodes.set(number, node)
        ;(node ?? this.makeNode(epochs[number - 1]!)).boot()
      },
      suspend: ({ number }) => {
        record("epoch canceled", this.node, number)
        this.suspended.set(number, this.nodes.get(number))
        this.nodes.get(number)?.crash()
        this.nodes.delete(number)
      },
      // A simulated run has only one configuration for each epoch number.
      hasForgottenRival: () => false,
      forget: (number) => this.forgotten.add(number),
      drop: (number) => this.drop(number),
      quarantine: (number) => this.drop(number),
      report: (what) => record(what, this.node, 0)
    }
  }

  private drop(number: number): void {
    const { epochs, inheritsState } = this.options
    const { time, record } = epochs[0]!.world
    record("epoch dropped", this.node, number)
    const { checkers } = epochs[number - 1]!
    const node = this.nodes.get(number)
    checkers.epochEndedMs.set(this.node, time.nowMs)
    if (inheritsState && node?.hasEnded === false) checkers.absent.add(this.node)
    node?.crash()
    this.nodes.delete(number)
    this.suspended.delete(number)
    if (epochs[number - 1]!.plan.system.rank(this.node) >= 0) this.ended.add(number)
  }
}
