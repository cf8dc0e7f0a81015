/**
 * A simulated operator who changes the group's membership while faults occur.
 *
 * The operator asks the hosts for the next configuration, and keeps asking, because a host can be
 * down at any time. It may first ask for a rival configuration or a mistyped one, and abandon that.
 */
import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import { toStall, type Violation } from "../../linearizability/propertyViolation.ts"
import type { StuckEffects } from "../adversary/stuckEffects.ts"
import { makePlan } from "../network/simPlans.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimHost } from "../replica/simHost.ts"

/** The interval at which the operator repeats its requests. */
const OPERATE_MS = 250
/** A change begins up to this long after the previous one has been decided. */
const PAUSE_MS_MAX = 1_300
/** The longest time for which the operator asks for a change that it then abandons. */
const MISTAKE_MS_MAX = 1_500
/** The longest downtime of a host that the operator restarts. */
const RESTART_MS_MAX = 500

export interface SimOperatorOptions {
  readonly random: Prng
  readonly hosts: ReadonlyArray<SimHost>
  readonly epochs: ReadonlyArray<SimEpoch>
  readonly getFaultsEndMs: () => number
  /** Whether the operator shuts down removed members and restarts others. */
  readonly decommissions: boolean
  readonly abandonsChanges: boolean
  /** The nodes on which some Effects are stuck until the last change is over. */
  readonly stuck: ReadonlyMap<NodeId, StuckEffects>
  /** Nodes that are Byzantine or may lose their disk. */
  readonly faulty: ReadonlySet<NodeId>
  /** How long an old epoch lingers, which is the limit `epochLingerMs`. */
  readonly lingerMs: number
}

/** What the operator asks a host for, and when. */
interface Request {
  readonly plan: EpochPlan
  readonly hosts: ReadonlyArray<SimHost>
  readonly fromMs: number
  readonly untilMs: number
}

/** Moves a group from each epoch to the next, and checks that the old epochs end. */
export class SimOperator {
  private readonly options: SimOperatorOptions
  /** The epoch to which the operator is moving the group. */
  private target = 1
  private requests: ReadonlyArray<Request> = []
  /** The newest epoch whose removed members the operator has shut down. */
  private decommissioned = 1
  /** The number of planned shutdowns and restarts that have not happened yet. */
  private pending = 0

  constructor(options: SimOperatorOptions) {
    this.options = options
    if (options.epochs.length > 1) this.time.after(PAUSE_MS_MAX, () => this.operate())
  }

  private get time() {
    return this.options.epochs[0]!.world.time
  }

  private operate(): void {
    const { hosts, epochs, decommissions, getFaultsEndMs } = this.options
    const { target, time } = this
    const isEstablished = this.isEstablished(target)
    if (decommissions && isEstablished && this.decommissioned < target) this.decommission(target)
    if (target < epochs.length && isEstablished) this.plan()
    if (this.isOpenEverywhere(epochs.length)) this.releaseEffects()
    const hasHealed = time.nowMs > getFaultsEndMs()
    for (const host of hosts) {
      const isDue = (it: Request) => it.fromMs <= time.nowMs && time.nowMs < it.untilMs
      // Only some hosts are asked while faults last, and the others must learn of the change.
      const asked = this.requests.filter(
        (it) => isDue(it) && (hasHealed || it.hosts.includes(host))
      )
      const known = host.membership?.newest?.number ?? 0
      host.request(asked.map(({ plan }) => plan).filter(({ number }) => number > known))
    }
    time.after(OPERATE_MS, () => this.operate())
  }

  /** Releases a host's Effects once only they keep its old epochs, and may restart it first. */
  private releaseEffects(): void {
    const { hosts, stuck, random, decommissions } = this.options
    for (const host of hosts) {
      const effects = stuck.get(host.node)
      const old = host.membership?.oldEpochs
      if (effects?.isReleased !== false || !old?.every((it) => it.waitingFor === "effects"))
        continue
      if (old.length > 1) mark("P19: Effects were stuck in several old epochs")
      if (decommissions && random.chance(500)) host.restart(random.below(RESTART_MS_MAX))
      else effects.isReleased = true
    }
  }

  /** Schedules the requests for the next epoch. */
  private plan(): void {
    const { random, hosts, epochs, abandonsChanges } = this.options
    const [previous, { plan }] = [epochs[this.target - 1]!, epochs[this.target++]!]
    const { number, system } = plan
    const select = (share: number) =>
      hosts.filter(({ node }) => previous.plan.system.rank(node) < 0 || random.chance(share))
    let fromMs = this.time.nowMs + random.below(PAUSE_MS_MAX)
    this.requests = []
    if (abandonsChanges && random.chance(700)) {
      const mistyped = random.chance(500) ? random.pick(system.members) : 0
      const untilMs = fromMs + random.below(MISTAKE_MS_MAX)
      const mistake = makePlan(number, system, 1, mistyped)
      this.requests = [{ plan: mistake, hosts: select(random.pick([500, 1000])), fromMs, untilMs }]
      // The two requests may overlap.
      fromMs = random.pick([fromMs, untilMs])
    }
    const untilMs = Number.POSITIVE_INFINITY
    const request = { plan, hosts: select(random.pick([750, 1000])), fromMs, untilMs }
    this.requests = [...this.requests, request]
  }

  /**
   * Shuts down the hosts that are in neither this epoch nor a later one, and restarts some of the
   * others. Each step happens at a random time while the previous epoch may still be live.
   */
  private decommission(number: number): void {
    const { random, hosts, epochs, lingerMs } = this.options
    this.decommissioned = number
    for (const host of hosts) {
      const isRemoved = epochs
        .slice(number - 1)
        .every(({ plan }) => plan.system.rank(host.node) < 0)
      if (isRemoved ? host.isGone : random.chance(500)) continue
      this.pending++
      this.time.after(random.below(random.pick([OPERATE_MS, lingerMs, 2 * lingerMs])), () => {
        this.pending--
        if (isRemoved) host.decommission()
        else host.restart(random.below(RESTART_MS_MAX))
      })
    }
  }

  /**
   * Checks the liveness property "every old epoch ends". Returns `undefined` if all correct members
   * have opened the last epoch and no older epoch remains, and otherwise describes what is left.
   */
  checkLiveness(): Violation | undefined {
    if (this.pending > 0) return toStall("the operator has not finished its shutdowns and restarts")
    const { hosts, epochs } = this.options
    if (this.isOpenEverywhere(epochs.length)) return this.findLingeringEpoch(epochs.length)
    const { plan } = epochs[this.target - 1]!
    const lines = hosts.flatMap(({ node, manifest: { opened }, membership }) =>
      opened < plan.number && membership
        ? `\nnode ${node} is in epoch ${opened}: ${membership.explain(plan)}`
        : []
    )
    return toStall(`epoch ${plan.number} is not open at all of its members${lines.join("")}`)
  }

  private isOpenEverywhere(number: number): boolean {
    const { live } = this.options.epochs[number - 1]!.checkers
    return this.options.hosts.every((it) => !live.includes(it.node) || it.manifest.opened >= number)
  }

  /** Returns true if a quorum of members that never fail has opened the epoch. */
  private isEstablished(number: number): boolean {
    const { hosts, epochs, faulty } = this.options
    const open = hosts.filter(
      ({ node, manifest }) => !faulty.has(node) && manifest.opened >= number
    )
    return epochs[number - 1]!.plan.system.isQuorum(open.map(({ node }) => node))
  }

  /** Describes an earlier epoch that has not ended on some correct node, if there is one. */
  private findLingeringEpoch(number: number): Violation | undefined {
    const { hosts, epochs } = this.options
    for (const { node, nodes } of hosts) {
      const isLive = (old: number) => epochs[old - 1]!.checkers.live.includes(node)
      const old = [...nodes.keys()].find((it) => it < number && isLive(it))
      if (old !== undefined)
        return { ...toStall(`old epoch ${old} is still running at node ${node}`), nodes: [node] }
    }
    return undefined
  }
}
