/**
 * Bounds the staleness of a replica's state. A partitioned replica never learns of a new leader, so
 * it periodically catches up with a quorum and measures the time since the last success.
 */
import { setTimeout as sleep } from "node:timers/promises"
import { type ServiceReplica, STALENESS_MS_MAX } from "../replica.ts"

const PROBE_INTERVAL_MS = 500

export class StalenessTracker {
  /** The replica has applied every entry that was committed by this time. */
  private syncedAtMs = performance.now()

  constructor(replica: Pick<ServiceReplica<unknown>, "catchUp">, signal: AbortSignal) {
    void this.probe(replica, signal)
  }

  get stalenessMs(): number {
    return Math.floor(performance.now() - this.syncedAtMs)
  }
  readonly isStale = (): boolean => this.stalenessMs > STALENESS_MS_MAX

  private async probe(
    replica: Pick<ServiceReplica<unknown>, "catchUp">,
    signal: AbortSignal
  ): Promise<void> {
    while (!signal.aborted) {
      const startedMs = performance.now()
      await replica.catchUp().then(
        () => (this.syncedAtMs = startedMs),
        () => {}
      )
      await sleep(PROBE_INTERVAL_MS, undefined, { signal: signal, ref: false }).catch(() => {})
    }
  }
}
