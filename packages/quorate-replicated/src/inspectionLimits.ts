/**
 * Limits the cost of inspection, the service behind the `state` and `backup` commands. It shares
 * a thread with the replica's commands, and even a read-only client can request it.
 *
 * Invariants, whatever the clients send:
 * - Inspection occupies at most about half of the event loop.
 * - At most {@link EXPORTS_MAX} snapshots are kept alive for exports, which stream them to clients.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import { RejectedError } from "./errors.ts"

/** Runs one synchronous step of an inspection request. */
export type Throttle = <A, E>(step: Effect.Effect<A, E>) => Effect.Effect<A, E>

/**
 * Returns a throttle that runs one step at a time, and then idles for as long as the step took.
 * Each request queues one step at a time, so the limit on open streams (`streamsMax`) also bounds
 * the queue. An interrupted request is removed from the queue.
 */
export const makeThrottle = (): Throttle => {
  const turn = Semaphore.makeUnsafe(1)
  // A step is uninterruptible, so that a client cannot skip the idle time by canceling.
  return (step) =>
    Effect.gen(function* () {
      const startMs = performance.now()
      const result = yield* Effect.exit(step)
      yield* Effect.sleep(Math.max(1, performance.now() - startMs))
      return yield* result
    }).pipe(Effect.uninterruptible, turn.withPermits(1))
}

/** The maximum number of concurrent exports, backups included, on one replica. */
export const EXPORTS_MAX = 8
/** An export that is not read for this many milliseconds may lose its slot to a new export. */
export const EXPORT_STALL_MS = 10_000

/** The remaining bytes of a snapshot. Calling `return` releases the snapshot. */
export interface Export {
  readonly next: () => IteratorResult<Uint8Array, void>
  readonly return: () => unknown
}

/**
 * Wraps a generator, so that `return` drops the only reference to it. A finished generator can keep
 * its snapshot alive, and a change feed references its export for as long as the feed stays open.
 */
export const makeExport = (source: Iterator<Uint8Array, void>): Export => {
  let pieces: typeof source | undefined = source
  return {
    next: () => pieces?.next() ?? { done: true, value: undefined },
    return: () => (pieces = undefined)
  }
}

/** The exports in progress. A slow client keeps its slot until another client needs the slot. */
export class Exports {
  private readonly lastReadMs = new Map<Export, number>()

  /** @throws RejectedError if every slot holds an export that is being read */
  add(added: Export, nowMs: number): void {
    if (this.lastReadMs.size === EXPORTS_MAX) {
      const [stalest, readMs] = [...this.lastReadMs].reduce((a, b) => (b[1] < a[1] ? b : a))
      if (nowMs - readMs < EXPORT_STALL_MS)
        throw new RejectedError(
          `too many exports and backups in progress (limit: ${EXPORTS_MAX}): retry later`,
          "unavailable"
        )
      this.delete(stalest)
    }
    this.lastReadMs.set(added, nowMs)
  }

  /**
   * Returns the next bytes, or `undefined` at the end.
   * @throws RejectedError if the export lost its slot, so that it does not appear to be complete
   */
  read(from: Export, nowMs: number): Uint8Array | undefined {
    if (!this.lastReadMs.has(from))
      throw new RejectedError(
        `export canceled after stalling for ${EXPORT_STALL_MS} ms: read it faster`,
        "unavailable"
      )
    this.lastReadMs.set(from, nowMs)
    return from.next().value ?? undefined
  }

  delete(ended: Export): void {
    this.lastReadMs.delete(ended)
    ended.return()
  }
}
