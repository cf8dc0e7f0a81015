/**
 * Tells how old the state of an instance may be. An instance that is cut off hears nothing of the
 * next leader, so only the time since it last heard more than half of the group can tell it.
 */
import { setTimeout as sleep } from "node:timers/promises"
import { type ServiceReplica, STALENESS_MS_MAX } from "../replica.ts"

const PROBE_INTERVAL_MS = 500

export class StalenessTracker {
  /** The instance has all that the group had decided at this time. */
  private syncedAtMs = performance.now()

  constructor(replica: Pick<ServiceReplica<unknown>, "catchUp">, over: AbortSignal) {
    void this.probe(replica, over)
  }

  get stalenessMs(): number {
    return Math.floor(performance.now() - this.syncedAtMs)
  }
  readonly isStale = (): boolean => this.stalenessMs > STALENESS_MS_MAX

  private async probe(
    replica: Pick<ServiceReplica<unknown>, "catchUp">,
    over: AbortSignal
  ): Promise<void> {
    while (!over.aborted) {
      const askedMs = performance.now()
      await replica.catchUp().then(
        () => (this.syncedAtMs = askedMs),
        () => {}
      )
      await sleep(PROBE_INTERVAL_MS, undefined, { signal: over, ref: false }).catch(() => {})
    }
  }
}
