import { idleTickMs, type Limits } from "../../base/limits.ts"

/**
 * Ticks every `tickMs`, but far less often while its owner rests. A process that wakes twenty times
 * a second takes more than a percent of a core, even if it finds nothing to do.
 */
export class Ticker {
  private readonly limits: Limits
  private readonly tick: () => void
  private readonly isOwnerIdle: () => boolean
  private timer: ReturnType<typeof setInterval> | undefined
  private isSlowed = false

  /** @param rests nothing waits for the next tick */
  constructor(limits: Limits, tick: () => void, isOwnerIdle: () => boolean) {
    this.limits = limits
    this.tick = tick
    this.isOwnerIdle = isOwnerIdle
  }

  start(): void {
    if (this.timer === undefined) this.schedule(false)
  }
  stop(): void {
    clearInterval(this.timer)
    this.timer = undefined
    this.isSlowed = false
  }

  /** Call it after each turn, which may have ended the rest. */
  checkIdle(): void {
    if (this.isSlowed && !this.isOwnerIdle()) this.schedule(false)
  }

  private readonly fire = (): void => {
    this.tick()
    if (this.timer !== undefined && this.isOwnerIdle() !== this.isSlowed)
      this.schedule(!this.isSlowed)
  }

  private schedule(isResting: boolean): void {
    clearInterval(this.timer)
    this.isSlowed = isResting
    this.timer = setInterval(this.fire, isResting ? idleTickMs(this.limits) : this.limits.tickMs)
  }
}
