/**
 * Detects a replica that has stopped responding without closing its connection, as a paused or
 * partitioned leader does.
 *
 * Abandoning a connection puts the outcomes of its calls in doubt, so a slow response is not enough
 * evidence. The replica must also miss a probe to which another replica has responded.
 */
import { startTimer } from "../clock.ts"

/** The time without a response before the replica is probed. */
const SILENCE_MS = 500
/** The time before the other replicas are probed too, and the grace period after they respond. */
const GRACE_MS = 250

export interface StallPorts {
  /** Sends a cheap request to the watched replica. */
  readonly probe: () => Promise<unknown>
  /** Resolves once any other replica confirms that it can reach a quorum. */
  readonly probeOthers: () => Promise<unknown>
  readonly onStall: () => void
}

export class StallDetector {
  private readonly ports: StallPorts
  private pending = 0
  private responses = 0
  private cancelTimer = (): void => {}

  constructor(ports: StallPorts) {
    this.ports = ports
  }

  /** Watches the replica until `request` settles. */
  watch<A>(request: Promise<A>): Promise<A> {
    if (this.pending++ === 0) this.restart()
    return request.finally(() => {
      this.pending--
      this.restart()
    })
  }

  private readonly restart = (): void => {
    this.responses++
    this.cancelTimer()
    if (this.pending > 0) this.cancelTimer = startTimer(SILENCE_MS, this.probe)
  }

  private readonly probe = (): void => {
    const { responses, ports } = this
    const startGracePeriod = (): void => {
      if (this.responses === responses) this.cancelTimer = startTimer(GRACE_MS, ports.onStall)
    }
    this.cancelTimer = startTimer(GRACE_MS, () =>
      ports.probeOthers().then(startGracePeriod, () => {})
    )
    ports.probe().then(this.restart, this.restart)
  }
}
