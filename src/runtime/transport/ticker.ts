import { type Limits, restTickMs } from "../../base/limits.ts"

/**
 * Ticks every `tickMs`, but far less often while its owner rests. A process that wakes twenty times
 * a second takes more than a percent of a core, even if it finds nothing to do.
 */
export class Ticker {
  private readonly limits: Limits
  private readonly tick: () => void
  private readonly rests: () => boolean
  private timer: ReturnType<typeof setInterval> | undefined
  private isResting = false

  /** @param rests nothing waits for the next tick */
  constructor(limits: Limits, tick: () => void, rests: () => boolean) {
    this.limits = limits
    this.tick = tick
    this.rests = rests
  }

  start(): void {
    if (this.timer === undefined) this.arm(false)
  }
  stop(): void {
    clearInterval(this.timer)
    this.timer = undefined
    this.isResting = false
  }

  /** Call it after each turn, which may have ended the rest. */
  look(): void {
    if (this.isResting && !this.rests()) this.arm(false)
  }

  private readonly fire = (): void => {
    this.tick()
    if (this.timer !== undefined && this.rests() !== this.isResting) this.arm(!this.isResting)
  }

  private arm(isResting: boolean): void {
    clearInterval(this.timer)
    this.isResting = isResting
    this.timer = setInterval(this.fire, isResting ? restTickMs(this.limits) : this.limits.tickMs)
  }
}
