/**
 * The protocol that one host runs, in a group whose nodes have different roles or versions.
 *
 * A host with several versions starts with any of them. Its operator then upgrades and rolls back
 * without regard for the other hosts. These restarts are planned faults, so the shrinker can remove
 * them. A host that needs newer code to continue is always upgraded, so that the run can end.
 */
import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { Adversary } from "../adversary/adversary.ts"
import { FAULTS_FROM_MS } from "../adversary/strategies.ts"
import type { DeploymentHistory, NodeProtocol } from "../run/simulateOptions.ts"
import type { VirtualTime } from "../time/virtualTime.ts"

interface DeploymentOptions {
  readonly node: NodeId
  /** The versions that the host can run, from the oldest to the newest. */
  readonly versions: ReadonlyArray<NodeProtocol>
  readonly time: VirtualTime
  readonly random: Prng
  readonly adversary: Adversary
  /** Whether the host must run its newest version once the faults have ended. */
  readonly endsUpgraded: boolean
  /** Kills the host and starts it again after this many milliseconds. */
  readonly restart: (downMs: number) => void
}

const CHANGES_MAX = 4
/** The longest intervals between changes. Faults last from a second to a minute. */
const INTERVALS_MS_MAX = [200, 1_000, 5_000]
const DOWN_MS_MAX = 200
const POLL_MS = 100
/** An Effect without a handler stays pending for this long, and so may meet a checkpoint. */
const UNHANDLED_MS_MAX = 2_000

export class Deployment implements DeploymentHistory {
  readonly node: NodeId
  readonly history: Array<DeploymentHistory["history"][number]>
  private readonly options: DeploymentOptions

  constructor(options: DeploymentOptions) {
    const { node, versions, random, adversary, endsUpgraded } = options
    this.options = options
    this.node = node
    this.history = [{ atMs: 0, protocol: random.pick(versions) }]
    if (versions.length === 1 || !adversary.mayRestart(node)) return
    this.planChanges()
    if (endsUpgraded) this.upgradeAfterFaults()
  }

  get current(): NodeProtocol {
    return this.history.at(-1)!.protocol
  }

  /**
   * Upgrades a node that cannot interpret an operation, or lacks a pending Effect's handler.
   * @returns false if the node has a different problem, or already runs its newest version
   */
  readonly upgradeToFix = (problem: string): boolean => {
    const { versions, time, random, adversary } = this.options
    const newest = versions.at(-1)!
    const isUnhandled = problem.includes("lacks this handler")
    if (this.current === newest || !(isUnhandled || problem.includes("cannot interpret")))
      return false
    const delayMs = isUnhandled ? random.below(UNHANDLED_MS_MAX) : 0
    const atMs = Math.max(time.nowMs, Math.min(time.nowMs + delayMs, adversary.endMs))
    time.at(atMs, () => this.install(newest, random.below(DOWN_MS_MAX)))
    return true
  }

  private planChanges(): void {
    const { node, versions, time, random, adversary } = this.options
    const intervalMsMax = random.pick(INTERVALS_MS_MAX)
    let last = { atMs: FAULTS_FROM_MS, protocol: this.current }
    const changes = Array.from({ length: random.below(CHANGES_MAX + 1) }, () => {
      const protocol = random.pick(versions.filter((it) => it !== last.protocol))
      last = { atMs: last.atMs + random.below(intervalMsMax), protocol }
      return { ...last, downMs: random.below(DOWN_MS_MAX) }
    })
    for (const { atMs, protocol, downMs, position } of adversary.log.plan(changes)) {
      time.at(atMs, () => {
        if (atMs >= adversary.endMs || protocol === this.current) return
        if (!adversary.outages.allows(node)) return
        const isNewer = versions.indexOf(protocol) > versions.indexOf(this.current)
        const change = `${isNewer ? "upgraded" : "rolled back"} to ${protocol.name}`
        adversary.log.add(position, "restart", `node ${node} was ${change}`)
        this.install(protocol, downMs)
      })
    }
  }

  private upgradeAfterFaults(): void {
    const { versions, time, random, adversary } = this.options
    if (time.nowMs < adversary.endMs) time.after(POLL_MS, () => this.upgradeAfterFaults())
    else this.install(versions.at(-1)!, random.below(DOWN_MS_MAX))
  }

  private install(protocol: NodeProtocol, downMs: number): void {
    const { node, time, adversary, restart } = this.options
    if (protocol === this.current) return
    if (!adversary.outages.allows(node))
      return time.after(POLL_MS, () => this.install(protocol, downMs))
    mark("event: mixed versions")
    this.history.push({ atMs: time.nowMs, protocol })
    restart(downMs)
  }
}

/**
 * The checkers, the adversary and the keys know the methods of the protocol under test.
 * @throws RangeError if a node's protocol has any other method
 */
export const checkMethods = ({ name, spec }: NodeProtocol, tested: ProtocolSpec): void => {
  const known = new Set(tested.methods.map(({ fullName }) => fullName))
  const unknown = spec.methods.find(({ fullName }) => !known.has(fullName))
  if (unknown === undefined) return
  throw new RangeError(
    `invalid \`protocols\`: ${name} defines ${unknown.fullName}, which the protocol under test ` +
      "lacks; pass a version that defines every method as the first argument"
  )
}
