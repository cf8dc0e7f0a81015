import { Fifo } from "../../../base/fifo.ts"
import type { Prng } from "../../../base/prng.ts"
import type { VirtualTime } from "../time/virtualTime.ts"

/** The longest time for which a gate that has opened keeps its first arrival. */
const OPEN_MS_MAX = 20
/** The rest of a longer backlog arrives at once, or it might grow faster than it is delivered. */
const PACED_MAX = 24
const OPEN = Number.POSITIVE_INFINITY

/**
 * Holds back what arrives over one direction of a link, for a time that is not known in advance.
 *
 * Invariant: a gate loses and reorders nothing, so it only adds delay.
 */
export class LinkGate {
  private readonly time: VirtualTime
  private readonly backlog = new Fifo<() => void>()
  /** The number of arrivals that may still pass. */
  private allowance = OPEN
  private isDraining = false
  /** Draws a further delay for each arrival. Later arrivals wait behind a delayed one. */
  drawDelayMs: (() => number) | undefined
  lateUntilMs = -1

  constructor(time: VirtualTime) {
    this.time = time
  }

  pass(arrive: () => void): void {
    const { time } = this
    const delayMs = this.drawDelayMs?.() ?? 0
    if (delayMs > 0) this.lateUntilMs = Math.max(this.lateUntilMs, time.nowMs + delayMs)
    if (this.lateUntilMs < time.nowMs) this.admit(arrive)
    else time.at(this.lateUntilMs, () => this.admit(arrive))
  }

  private admit(arrive: () => void): void {
    if (this.allowance === 0 || this.backlog.length > 0) return this.backlog.push(arrive)
    this.allowance--
    arrive()
  }

  /** Holds back all but the next `allowance` arrivals, including what is already in flight. */
  close(allowance: number): void {
    this.allowance = allowance
  }

  /** Delivers the backlog gradually, so that a fault can hold the link again partway through. */
  open(random: Prng): void {
    this.allowance = OPEN
    if (this.backlog.length === 0 || this.isDraining) return
    this.isDraining = true
    const gapMsMax = random.pick([0, 3, 12])
    let paced = gapMsMax === 0 ? PACED_MAX : 0
    const drain = (): void => {
      while (this.allowance === OPEN && this.backlog.length > 0) {
        this.backlog.shift()!()
        if (paced++ < PACED_MAX) return this.time.after(random.below(gapMsMax), drain)
      }
      this.isDraining = false
    }
    this.time.after(random.below(OPEN_MS_MAX), drain)
  }
}
