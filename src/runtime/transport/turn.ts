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

/** The two ways in which a platform can defer a task without a timer. */
export interface TaskQueues {
  /** Runs a task after the current callback, before any further I/O. */
  readonly beforeIo: (task: () => void) => void
  /** Runs a task after the event loop has processed pending I/O. */
  readonly afterIo: (task: () => void) => void
}

export const NODE_TASKS: TaskQueues = {
  beforeIo: (task) => process.nextTick(task),
  afterIo: (task) => void setImmediate(task)
}

/** Uses only web standards. It avoids `setTimeout`, which browsers delay in background tabs. */
export const PORTABLE_TASKS: TaskQueues = {
  beforeIo: (task) => queueMicrotask(task),
  afterIo: (task) => {
    const { port1, port2 } = new MessageChannel()
    port1.addEventListener("message", () => {
      port1.close()
      task()
    })
    port1.start()
    port2.postMessage(undefined)
  }
}

/** Runs `work` once per turn, however many times {@link wake} was called. */
export class TurnScheduler {
  private readonly work: () => void
  private readonly tasks: TaskQueues
  private scheduled = false
  /** Before this time, the event loop is probably still in the same iteration as the last turn. */
  private busyUntilMs = 0

  constructor(work: () => void, tasks: TaskQueues = NODE_TASKS) {
    this.work = work
    this.tasks = tasks
  }

  /** Schedules a turn, unless one is already scheduled. The turn never runs synchronously. */
  readonly wake = (): void => {
    if (this.scheduled) return
    this.scheduled = true
    // When idle, `beforeIo` gives a single call the lowest latency. Under load, `afterIo` lets the
    // event loop read all ready sockets first, so that many clients share one turn. A turn that
    // calls `wake` itself also takes this path, since a chain of `beforeIo` tasks would starve I/O.
    if (performance.now() < this.busyUntilMs) this.tasks.afterIo(this.run)
    else this.tasks.beforeIo(this.run)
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
