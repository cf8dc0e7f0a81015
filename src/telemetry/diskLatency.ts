/** Measures how long the disk takes to persist each write to the WAL. */
import { Histogram } from "./metrics.ts"

export class FsyncTimer {
  readonly durationSec = new Histogram()
  private readonly nowMs: () => number
  private writeStartMs: number | undefined

  /** @param nowMs a clock in milliseconds, with submillisecond precision */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /**
   * Starts timing a write. Call the returned function when the write completes. The WAL has at most
   * one write in flight.
   */
  readonly start = (): (() => void) => {
    const startMs = this.nowMs()
    this.writeStartMs = startMs
    return () => {
      this.writeStartMs = undefined
      this.durationSec.add((this.nowMs() - startMs) / 1000)
    }
  }

  /** The age of the write in flight, or 0 if the WAL is idle. */
  get writingMs(): number {
    return this.writeStartMs === undefined ? 0 : this.nowMs() - this.writeStartMs
  }
}
