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

/** The maximum number of snapshots that a replica exports concurrently, backups included. */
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

/**
 * The exports in progress, each of which keeps a snapshot alive. A slow client keeps its snapshot's
 * slot until another client needs the slot.
 */
export class Exports<Snapshot> {
  private readonly running = new Map<Export, { readonly snapshot: Snapshot; readMs: number }>()
  /** The snapshots that are being exported, oldest first. */
  readonly snapshots = new Set<Snapshot>()

  get isFull(): boolean {
    return this.snapshots.size === EXPORTS_MAX
  }

  /** @throws RejectedError if the snapshot needs a slot, and every slot is being read */
  add(added: Export, snapshot: Snapshot, nowMs: number): void {
    if (this.isFull && !this.snapshots.has(snapshot)) {
      const active = [...this.running.values()].filter((it) => nowMs - it.readMs < EXPORT_STALL_MS)
      const stalled = [...this.snapshots].find((it) => !active.some((one) => one.snapshot === it))
      if (stalled === undefined)
        throw new RejectedError(
          `too many exports and backups in progress (limit: ${EXPORTS_MAX}): retry later`,
          "unavailable"
        )
      this.cancel(stalled)
    }
    this.snapshots.add(snapshot)
    this.running.set(added, { snapshot, readMs: nowMs })
  }

  /**
   * Returns the next bytes, or `undefined` at the end.
   * @throws RejectedError if the export lost its slot, so that it does not appear to be complete
   */
  read(from: Export, nowMs: number): Uint8Array | undefined {
    const running = this.running.get(from)
    if (running === undefined)
      throw new RejectedError("export canceled for being too slow: read it faster", "unavailable")
    running.readMs = nowMs
    return from.next().value ?? undefined
  }

  /** Ends every export of a snapshot. */
  cancel(snapshot: Snapshot): void {
    for (const [one, running] of this.running) if (running.snapshot === snapshot) this.delete(one)
  }

  delete(ended: Export): void {
    const running = this.running.get(ended)
    this.running.delete(ended)
    ended.return()
    if (running && ![...this.running.values()].some((it) => it.snapshot === running.snapshot))
      this.snapshots.delete(running.snapshot)
  }
}
