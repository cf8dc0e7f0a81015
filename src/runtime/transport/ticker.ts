import { idleTickMs, type Limits } from "../../base/limits.ts"

/**
 * Calls a function every `tickMs` to run periodic work, but much less often while its owner is
 * idle. Waking 20 times per second costs more than 1% of a CPU core even if there is nothing to do.
 */
export class Ticker {
  private readonly limits: Limits
  private readonly tick: () => void
  private readonly isOwnerIdle: () => boolean
  private timer: ReturnType<typeof setInterval> | undefined
  private isSlowed = false

  /** @param isOwnerIdle returns true if no work is waiting for the next tick */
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

  /**
   * Restores the normal rate if the owner is no longer idle. Call it after processing any input, so
   * that new work does not have to wait for the next slow tick.
   */
  checkIdle(): void {
    if (this.isSlowed && !this.isOwnerIdle()) this.schedule(false)
  }

  private readonly fire = (): void => {
    this.tick()
    if (this.timer !== undefined && this.isOwnerIdle() !== this.isSlowed)
      this.schedule(!this.isSlowed)
  }

  private schedule(isIdle: boolean): void {
    clearInterval(this.timer)
    this.isSlowed = isIdle
    this.timer = setInterval(this.fire, isIdle ? idleTickMs(this.limits) : this.limits.tickMs)
  }
}
