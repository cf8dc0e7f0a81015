/** The next socket that has something is read within this time. A message needs longer to come. */
const BUSY_MS = 0.05

/**
 * Runs a host's work soon after something woke it. So the messages that came in together are
 * handled together, and each link sends its answers as one batch.
 */
export class TurnScheduler {
  private readonly work: () => void
  private scheduled = false
  /** Until then the event loop is probably still in the round of the last turn. */
  private busyUntilMs = 0

  constructor(work: () => void) {
    this.work = work
  }

  /** Runs the work in this round of the event loop, but never within this call. */
  readonly wake = (): void => {
    if (this.scheduled) return
    this.scheduled = true
    // A lone call is handled at once. But where a thousand clients have sent one each, all their
    // sockets are read first, and share a turn. So they are before work that wakes itself.
    if (performance.now() < this.busyUntilMs) setImmediate(this.run)
    else process.nextTick(this.run)
  }

  private readonly run = (): void => {
    this.scheduled = false
    this.busyUntilMs = Number.POSITIVE_INFINITY
    try {
      this.work()
    } finally {
      this.busyUntilMs = performance.now() + BUSY_MS
    }
  }
}
