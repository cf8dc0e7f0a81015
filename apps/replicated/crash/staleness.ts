/**
 * Tells how old the state of an instance may be. An instance that is cut off hears nothing of the
 * next leader, so only the time since it last heard more than half of the group can tell it.
 */
import { setTimeout as sleep } from "node:timers/promises"
import { type Instance, STALE_MS_MAX } from "../replica.ts"

const PULSE_MS = 500

export class Pulse {
  /** The instance has all that the group had decided at this time. */
  private heardMs = performance.now()

  constructor(instance: Pick<Instance<unknown>, "catchUp">, over: AbortSignal) {
    void this.beat(instance, over)
  }

  get staleMs(): number {
    return Math.floor(performance.now() - this.heardMs)
  }
  readonly isStale = (): boolean => this.staleMs > STALE_MS_MAX

  private async beat(
    instance: Pick<Instance<unknown>, "catchUp">,
    over: AbortSignal
  ): Promise<void> {
    while (!over.aborted) {
      const askedMs = performance.now()
      await instance.catchUp().then(
        () => (this.heardMs = askedMs),
        () => {}
      )
      await sleep(PULSE_MS, undefined, { signal: over, ref: false }).catch(() => {})
    }
  }
}
