/** How long the disk takes to make a write of the log durable. */
import { Histogram } from "./metrics.ts"

export class FsyncTimer {
  readonly durationSec = new Histogram()
  private readonly nowMs: () => number
  private sinceMs: number | undefined

  /** @param nowMs with fractions */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /** A write begins. The log has one at a time. Call the returned function when it has ended. */
  readonly start = (): (() => void) => {
    const startMs = this.nowMs()
    this.sinceMs = startMs
    return () => {
      this.sinceMs = undefined
      this.durationSec.add((this.nowMs() - startMs) / 1000)
    }
  }

  /** For how long the write under way has lasted; 0: there is none. */
  get writingMs(): number {
    return this.sinceMs === undefined ? 0 : this.nowMs() - this.sinceMs
  }
}
