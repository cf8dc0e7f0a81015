/**
 * A simulated operator who changes the group's membership while faults occur.
 *
 * The operator first announces a new epoch, so that the hosts prepare for it, and then activates
 * it. The old epoch lingers for a while to finish its calls, and then ends. Hosts can be down or
 * partitioned at any step, so the operator repeats both commands until the new epoch is active and
 * all older epochs have ended.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { RankSet } from "../../../base/rankSet.ts"
import type { SimEpoch, SimHost } from "../replica/simHost.ts"

/** The interval at which the operator repeats its commands. */
const OPERATE_MS = 250
/** The nth membership change starts between `n * STAGE_MS` and `(n + 1) * STAGE_MS`. */
const STAGE_MS = 1300
/** The longest downtime of a host that the operator restarts. */
const RESTART_MS_MAX = 500

export interface SimOperatorOptions {
  readonly random: Prng
  readonly hosts: ReadonlyArray<SimHost>
  readonly epochs: ReadonlyArray<SimEpoch>
  readonly getFaultsEndMs: () => number
  /** Whether the operator shuts down removed members and restarts others. */
  readonly decommissions: boolean
  /** Nodes that are Byzantine or may lose their disk. */
  readonly faulty: ReadonlySet<NodeId>
  /** How long an old epoch lingers, which is the limit `epochLingerMs`. */
  readonly lingerMs: number
}

/** Moves a group from each epoch to the next, and checks that the old epochs end. */
export class SimOperator {
  private readonly options: SimOperatorOptions
  /** The number of planned shutdowns and restarts that have not happened yet. */
  private pending = 0

  constructor(options: SimOperatorOptions) {
    this.options = options
    let stage = 0
    for (const { abandoned, plan } of options.epochs.slice(1)) {
      if (abandoned) this.abandonChange(plan.number, stage * STAGE_MS)
      else this.reconfigure(plan.number, ++stage * STAGE_MS)
    }
  }

  /**
   * Announces an epoch to its own members and to those of the previous epoch, until all older
   * epochs have ended. While faults last, the operator activates the epoch on only a few correct
   * members, from which the activation has to spread. Afterward it activates the epoch on all
   * members, because a member that was down until the previous epoch ended has missed that.
   */
  private reconfigure(number: number, fromMs: number): void {
    const { random, epochs, getFaultsEndMs } = this.options
    const [previous, { plan, world }] = [this.getPrevious(number), epochs[number - 1]!]
    const { time } = world
    const { isQuorum, oneCorrect } = previous.plan.system
    const extra = random.below(2)
    const early = random
      .shuffled(previous.checkers.live)
      .filter((_, i, live) => !isQuorum(live.slice(0, Math.max(0, i - extra)), oneCorrect))
    let mustDecommission = this.options.decommissions
    const act = (): void => {
      const hasHealed = time.nowMs > getFaultsEndMs()
      if (mustDecommission && this.isEstablished(number)) {
        mustDecommission = false
        this.decommission(number)
      }
      for (const host of this.isActiveEverywhere(previous.plan.number)
        ? this.getAffectedHosts(number)
        : []) {
        host.operate("announce", plan)
        if (hasHealed || early.includes(host.node)) host.operate("activate", plan)
      }
      const isDone =
        this.isActiveEverywhere(number) && this.findLingeringEpoch(number) === undefined
      if (!hasHealed || !isDone) time.after(OPERATE_MS, act)
    }
    time.after(fromMs + random.below(STAGE_MS), act)
  }

  /**
   * Shuts down the hosts that are in neither this epoch nor a later one, and restarts some of the
   * others. Each step happens at a random time while the previous epoch may still be live.
   */
  private decommission(number: number): void {
    const { random, hosts, epochs, lingerMs } = this.options
    const { time } = epochs[0]!.world
    for (const host of hosts) {
      const isRemoved = epochs
        .slice(number - 1)
        .every(({ plan }) => plan.system.rank(host.node) < 0)
      if (isRemoved ? host.isGone : random.chance(500)) continue
      this.pending++
      time.after(random.below(random.pick([OPERATE_MS, lingerMs, 2 * lingerMs])), () => {
        this.pending--
        if (isRemoved) host.decommission()
        else host.restart(random.below(RESTART_MS_MAX))
      })
    }
  }

  /** Announces, activates and cancels an epoch, each on all, some or none of the hosts. */
  private abandonChange(number: number, fromMs: number): void {
    const { random, epochs } = this.options
    const { plan, world } = epochs[number - 1]!
    const previous = this.getPrevious(number).plan.number
    let atMs = fromMs + random.below(STAGE_MS)
    for (const step of ["announce", "activate", "cancel"] as const) {
      const share = random.pick([0, 500, 1000])
      world.time.after(atMs, () => {
        if (!this.isActiveEverywhere(previous)) return
        for (const host of this.getAffectedHosts(number))
          if (random.chance(share)) host.operate(step, plan)
      })
      atMs += random.below(2 * OPERATE_MS)
    }
  }

  /** Returns the latest earlier epoch that the operator has not abandoned. */
  private getPrevious(number: number): SimEpoch {
    return this.options.epochs.findLast(
      ({ plan, abandoned }) => plan.number < number && !abandoned
    )!
  }

  /** Returns the hosts that are members of any epoch from the previous one through this one. */
  private getAffectedHosts(number: number): ReadonlyArray<SimHost> {
    const { hosts, epochs } = this.options
    const from = this.getPrevious(number).plan.number
    const known = epochs.slice(from - 1, number)
    return hosts.filter(({ node }) => known.some(({ plan }) => plan.system.rank(node) >= 0))
  }

  /**
   * Checks the liveness property "every old epoch ends". Returns `undefined` if the last epoch is
   * active on all correct hosts and no older epoch remains, and otherwise describes what is left.
   */
  checkLiveness(): string | undefined {
    if (this.pending > 0)
      return "liveness: the operator has not finished its shutdowns and restarts"
    const last = this.options.epochs.length
    return (
      this.findLingeringEpoch(last) ??
      (this.isActiveEverywhere(last) ? undefined : `liveness: epoch ${last} is not active`)
    )
  }

  /** Returns true if all correct members have activated the epoch. */
  private isActiveEverywhere(number: number): boolean {
    const { live } = this.options.epochs[number - 1]!.checkers
    return this.options.hosts.every((it) => !live.includes(it.node) || hasActivated(it, number))
  }

  /** Returns true if a quorum of members that never fail has activated the epoch. */
  private isEstablished(number: number): boolean {
    const { hosts, epochs, faulty } = this.options
    const { system } = epochs[number - 1]!.plan
    const active = hosts.filter((host) => !faulty.has(host.node) && hasActivated(host, number))
    const ranks = active.map(({ node }) => system.rank(node))
    return system.quorum.has(RankSet.of(system.size, ranks))
  }

  /** Describes an earlier epoch that has not ended on some correct node, if there is one. */
  private findLingeringEpoch(number: number): string | undefined {
    const { hosts, epochs } = this.options
    for (const host of hosts) {
      for (const old of host.liveEpochs) {
        // A host also tracks epochs of which it is not a member. Such an epoch counts toward the
        // host's `EPOCHS_MAX`, which matters only if the host is a correct member of the new epoch.
        const { live } = epochs[(host.nodes.has(old) ? old : number) - 1]!.checkers
        if (old >= number || !live.includes(host.node)) continue
        const state = host.getEpochState(old) ?? "announced"
        return `liveness: old epoch ${old} is still ${state} at node ${host.node}`
      }
    }
    return undefined
  }
}

const hasActivated = (host: SimHost, number: number): boolean =>
  host.hasEnded(number) || (host.getEpochState(number) ?? "announced") !== "announced"
