/**
 * Schedules turns. A turn processes all inputs that have arrived since the previous turn, so that
 * one disk write and one write per socket can serve many messages.
 *
 * Starting a turn at once gives the lowest latency, whereas waiting for more inputs gives the
 * highest throughput. The scheduler chooses between the two by how recently the last turn ended.
 */

/**
 * If another turn is requested within this time after a turn ends, the process is considered busy.
 * The time is long enough for the event loop to read the next socket that was already ready. It is
 * shorter than a network round trip, so a response to the last turn's output does not count.
 */
const BUSY_MS = 0.05

/** Runs `work` once per turn, however many times {@link wake} was called. */
export class TurnScheduler {
  private readonly work: () => void
  private scheduled = false
  /** Before this time, the event loop is probably still in the same iteration as the last turn. */
  private busyUntilMs = 0

  constructor(work: () => void) {
    this.work = work
  }

  /** Schedules a turn, unless one is already scheduled. The turn never runs synchronously. */
  readonly wake = (): void => {
    if (this.scheduled) return
    this.scheduled = true
    // When idle, `nextTick` gives a single call the lowest latency. Under load, `setImmediate` lets
    // the event loop read all ready sockets first, so that many clients share one turn. A turn that
    // calls `wake` itself also takes this path, since a chain of `nextTick` tasks would starve I/O.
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
