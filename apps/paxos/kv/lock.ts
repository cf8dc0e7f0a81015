/**
 * Ephemeral keys, which expire when their owner crashes, and distributed locks built from them.
 *
 * A client that wants a lock writes its own key under the lock's name. The revision of this lock
 * key is the client's position in the queue, and the lowest revision holds the lock. A later holder
 * always has a higher revision, so the revision serves as a fencing token.
 *
 * @source Burrows, The Chubby lock service for loosely-coupled distributed systems, OSDI 2006,
 * section 2.4: sequencers
 */
import * as Clock from "effect/Clock"
import * as Data from "effect/Data"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { type Result, Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { isTransient, type Revision, readPages, submit, watch } from "./client.ts"
import { type Data as Bytes, del, putWithTtl, renew, toBytes, toLatin1 } from "./commands.ts"

/** The store has deleted the owner's key, or may delete it soon. */
export class KeyLostError extends Data.TaggedError("KeyLostError")<{ readonly message: string }> {}

/** The key cannot be written, usually because the store is full. `result` has the outcome. */
export class KeyWriteError extends Data.TaggedError("KeyWriteError")<{ readonly result: Result }> {}

/** A key, and the revision that wrote it. */
export interface OwnedKey extends Revision {
  /** The key's bytes. */
  readonly key: Uint8Array
}

/**
 * An owner renews its key after a quarter of the TTL. If no renewal has succeeded after three
 * quarters, it considers the key lost, which leaves time to stop before another owner takes over.
 */
const RENEW_AT_FRACTION = 1 / 4
const LOST_AT_FRACTION = 3 / 4

/** Prevents a busy loop when calls fail immediately, for example while the nodes restart. */
const RETRY_MS = 100
/** Caps the timeout of a renewal, because a long TTL could exceed the longest allowed deadline. */
const RENEW_TIMEOUT_MS = 60_000
/** A short timeout suffices, because a key that its owner fails to delete expires anyway. */
const RELEASE_TIMEOUT_MS = 2_000

/** Reads the monotonic clock, which never jumps. */
const nowMs = Effect.map(Clock.monotonicTimeNanos, (nanos) => Number(nanos) / 1e6)

/** Returns a comparison that makes a command a no-op if the key was deleted or overwritten. */
export const ifOwned = ({ key, revision, clusterId }: OwnedKey) => ({
  compare: [{ key, test: { case: "revision", value: revision } as const, clusterId }]
})

/**
 * Writes a key, renews it until the scope closes, and then deletes it. If the owner crashes, the
 * key expires after `ttl`.
 *
 * @param ttl the time to live, which is rounded up to whole seconds. The Effect dies with a
 * `RangeError` unless it is positive and finite.
 * @returns the key, and an Effect that fails with `KeyLostError` when the key may be gone
 */
export const acquireKey = Effect.fnUntraced(function* (
  key: Bytes,
  value: Bytes,
  ttl: Duration.Input
) {
  const ttlSeconds = Math.ceil(Duration.toSeconds(ttl))
  if (!(ttlSeconds > 0 && Number.isFinite(ttlSeconds)))
    throw new RangeError(
      `invalid ttl of ${ttlSeconds} seconds: expected a positive, finite duration`
    )
  const ttlMs = 1_000 * ttlSeconds
  /** When the last successful write or renewal was sent. The key lives until `aliveMs + ttlMs`. */
  let aliveMs = 0
  const owned = yield* Effect.acquireRelease(
    Effect.gen(function* () {
      aliveMs = yield* nowMs
      const result = yield* submit(putWithTtl(key, value, ttlSeconds))
      if (result.outcome !== Result_Outcome.OK) return yield* new KeyWriteError({ result })
      return { key: toBytes(key), revision: result.revision, clusterId: result.clusterId }
    }),
    (owned) =>
      Effect.ignore(submit({ ...ifOwned(owned), ...del(key) }, { timeout: RELEASE_TIMEOUT_MS }))
  )
  const renewal = { ...ifOwned(owned), ...renew(owned.key) }
  const renewing = Effect.gen(function* () {
    for (;;) {
      const dueMs = aliveMs + ttlMs * RENEW_AT_FRACTION
      yield* Effect.sleep(Math.max(RETRY_MS, dueMs - (yield* nowMs)))
      const sentMs = yield* nowMs
      const remainingMs = aliveMs + ttlMs * LOST_AT_FRACTION - sentMs
      if (remainingMs < 1) return yield* new KeyLostError({ message: "timed out renewing the key" })
      const timeoutMs = Math.min(Math.floor(remainingMs), RENEW_TIMEOUT_MS)
      const result = yield* submit(renewal, { timeout: timeoutMs }).pipe(
        Effect.catchIf(isTransient, () => Effect.undefined)
      )
      if (result?.outcome === Result_Outcome.COMPARE_FAILED)
        return yield* new KeyLostError({ message: "the key expired or was deleted" })
      if (result !== undefined) aliveMs = sentMs
    }
  })
  // Watch the key too. If another client deletes it, the next owner takes over at once, and this
  // owner would otherwise not notice until its next renewal.
  const watching = watch({ prefix: owned.key }, owned).pipe(
    Stream.filter(({ items }) => items.some((item) => toLatin1(item.key) === toLatin1(owned.key))),
    Stream.take(1),
    Stream.runDrain,
    Effect.andThen(new KeyLostError({ message: "the key expired or was deleted" })),
    // If the watch fails, the next renewal still detects the loss.
    Effect.catchIf(
      (error) => !(error instanceof KeyLostError),
      () => Effect.never
    )
  )
  const fiber = yield* Effect.forkScoped(Effect.raceFirst(renewing, watching))
  return { owned, lost: Fiber.join(fiber) }
})

/**
 * The options of {@link withLock}.
 * @inline
 */
interface LockOptions {
  /** The lock's name, which is the prefix of the keys that the holder and the waiters write. */
  readonly name: Bytes
  /** The lock key's value, which shows other clients who holds or is waiting for the lock. */
  readonly owner: Bytes
  /** The lock is released this long after its holder crashes, or slightly later. */
  readonly ttl: Duration.Input
}

/**
 * Queues for a lock, runs a job while holding it, and releases it when the job ends. If another
 * client may soon acquire the lock, interrupts the job and fails with `KeyLostError`.
 *
 * @param job receives its lock key, whose revision increases from one holder to the next. Writes
 * that are guarded with `ifOwned` are rejected once the lock is lost.
 */
export const withLock = <A, E, R>(
  { name, owner, ttl }: LockOptions,
  job: (lockKey: OwnedKey) => Effect.Effect<A, E, R>
) =>
  Effect.suspend(() => {
    const lockPrefix = Buffer.concat([toBytes(name), toBytes("/lock-")])
    let hasBegun = false
    const attempt = Effect.gen(function* () {
      const id = Math.floor((yield* Random.next) * 2 ** 52).toString(16)
      const key = Buffer.concat([lockPrefix, toBytes(id.padStart(ID_CHARS, "0"))])
      const { owned, lost } = yield* acquireKey(key, owner, ttl)
      const turn = Effect.gen(function* () {
        yield* waitForLock(lockPrefix, owned)
        hasBegun = true
        return yield* job(owned)
      })
      return yield* Effect.raceFirst(lost, turn)
    })
    // A client that loses its key while it is still waiting joins the queue again.
    const isWaiting = (error: unknown) => error instanceof KeyLostError && !hasBegun
    return Effect.retry(Effect.scoped(attempt), { while: isWaiting })
  })
const ID_CHARS = 13

/** Each waiter watches only its predecessor's key, so a release causes no thundering herd. */
const waitForLock = Effect.fnUntraced(function* (
  lockPrefix: Uint8Array,
  { key, revision }: OwnedKey
) {
  for (;;) {
    const pages = yield* Stream.runCollect(readPages({ prefix: lockPrefix, limit: 0 })).pipe(
      Effect.retry({ while: isTransient, schedule: Schedule.spaced(RETRY_MS) })
    )
    const queue = pages
      .flatMap(({ responses }) => responses.flatMap(({ items }) => items))
      // Exclude the keys of other locks whose names start with this prefix.
      .filter((item) => item.key.length === key.length && item.revision <= revision)
      .sort((a, b) => Number(a.revision - b.revision))
    if (queue.at(-1)?.revision !== revision)
      return yield* new KeyLostError({ message: "the key expired or was deleted" })
    const predecessor = queue.at(-2)
    if (predecessor === undefined) return
    yield* watch({ prefix: predecessor.key }, pages[0]!).pipe(
      Stream.take(1),
      Stream.runDrain,
      // Unrelated writes have compacted the history, so read the queue again.
      Effect.catchTag("CompactedError", () => Effect.void)
    )
  }
})
