/**
 * One node's part in a simulated rolling upgrade. The checkers compare every node with a sequential
 * run of the new version, so an old node that misinterprets an operation fails the run.
 */
import type { Prng } from "../../../base/prng.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { ReplicaPorts } from "../../../server/ports.ts"
import type { VirtualTime } from "../time/virtualTime.ts"

/** Every node is upgraded within this time, which is before the faults end. */
const UPGRADE_MS_MAX = 3_000
const DOWN_MS_MAX = 200

export class RollingUpgrade {
  private readonly previous: ProtocolSpec
  /** Schedules the upgrade. */
  private readonly upgradeAfter: (delayMs: number) => void
  private isUpgraded: boolean

  /** @param restart kills the node and starts it again after this many milliseconds */
  constructor(
    previous: ProtocolSpec,
    time: VirtualTime,
    random: Prng,
    restart: (downMs: number) => void
  ) {
    this.previous = previous
    this.isUpgraded = random.chance(400)
    this.upgradeAfter = (delayMs) =>
      time.after(delayMs, () => {
        if (this.isUpgraded) return
        this.isUpgraded = true
        restart(random.below(DOWN_MS_MAX))
      })
    this.upgradeAfter(random.below(UPGRADE_MS_MAX))
  }

  /** Returns the version that the node runs if it starts now. */
  selectVersion(current: ProtocolSpec): ProtocolSpec {
    if (this.isUpgraded) return current
    // The simulator may have shrunk the current version's windows. All nodes must use the same
    // windows, so the old version adopts them.
    const { previous } = this
    const lanes = current.stateful?.lanes
    return lanes === undefined
      ? previous
      : { ...previous, stateful: { ...previous.stateful, lanes } }
  }

  /** Upgrades an old node that halts on an unknown operation. Any other halt fails the run. */
  wrapPorts(ports: ReplicaPorts): ReplicaPorts {
    if (this.isUpgraded) return ports
    const halt = (reason: string): void =>
      reason.includes("cannot interpret") ? this.upgradeAfter(0) : ports.halt(reason)
    return { ...ports, halt }
  }
}
