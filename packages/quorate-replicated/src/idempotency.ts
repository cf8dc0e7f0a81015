/**
 * Idempotency keys, which let a caller retry a command without executing it twice.
 *
 * The group stores each key with a digest of the command's input and with the command's outcome.
 * The store is part of the replicated state, and is separate from the group's history of recent
 * commands, so that commands without a key neither evict keys nor wait for space.
 *
 * Invariants:
 * - A key is kept at least until it expires. If the store is full, new keys are rejected.
 * - Until a key expires, it admits no other input for the same command.
 * - Expiry times come from the log, never from a replica's configuration, and are in cluster time.
 *   Every replica therefore expires a key at the same entry.
 */

import type { Table } from "quorate"
import { sha256 } from "quorate"
import { Refusal, RejectedError } from "./errors.ts"
import {
  decodeUnpacked,
  encodeSorted,
  encodeState,
  NotSerializableError,
  toHex
} from "./internal/pure.ts"
import { measure } from "./state/stateSize.ts"

export const KEY_TTL_MS_DEFAULT = 600_000
/** Seven days. The limit keeps keys from occupying the store indefinitely. */
export const KEY_TTL_MS_MAX = 604_800_000
const KEY_LENGTH_MAX = 255

/** The store's capacity, as a share of `stateBytesMax`. Snapshots fit a full store and state. */
const CAPACITY_SHARE = 0.5
/** Applying an entry shrinks the store by about this much at most, to bound the sweep's cost. */
const SWEEP_BYTES = 16_384

/** The part of the replicated state that holds the keys. Only {@link retain} modifies it. */
export interface KeyStore {
  /**
   * The expiry time of each key. Keys are random, so every insertion modifies a different page,
   * which the next snapshot must encode again. The values are minimal to keep those pages small.
   */
  readonly keys: Table<number>
  /** The record of each key, ordered by expiry time. See {@link toExpiryKey}. */
  readonly keyExpiries: Table<KeyRecord>
  /** The total size of the records, including expired records that have not been swept. */
  keyBytes: number
}

/** The outcome of a command that was executed. */
export interface ExecutionRecord {
  readonly index: number
  /** The result of `encodeRecorded`. */
  readonly outcome: Uint8Array
}

type KeyRecord = readonly [bytes: number, digest: string, index: number, outcome: Uint8Array]

/**
 * Returns the suffix of a call ID, which binds the ID to one command and one input. Inputs that
 * differ only in the order of object keys are equal.
 */
const digestCall = (name: string, input: Uint8Array): string =>
  ` ${toHex(sha256(encodeState(name), withSortedKeys(input)))}`

/** Returns malformed bytes, which only a faulty client sends, unchanged. */
const withSortedKeys = (input: Uint8Array): Uint8Array => {
  try {
    return encodeSorted(decodeUnpacked(input))
  } catch (error) {
    if (error instanceof NotSerializableError) return input
    throw error
  }
}

const DIGEST_LENGTH = 65
const KEYED_PREFIX = "key:"

/**
 * Returns the ID that a call with an idempotency key has in the log. Retries have the same ID,
 * and calls that reuse the key with a different input differ only in the digest.
 *
 * @throws RejectedError with status 400 if the key is invalid
 */
export const makeKeyedCallId = (name: string, key: unknown, input: Uint8Array): string => {
  checkKeyFormat(key)
  return `${KEYED_PREFIX}${name} ${key}${digestCall(name, input)}`
}

/** @throws RejectedError with status 400 if the key is invalid */
export const checkKeyFormat = (key: unknown): void => {
  if (typeof key === "string" && key !== "" && key.length <= KEY_LENGTH_MAX && key.isWellFormed())
    return
  const shown = typeof key === "string" ? JSON.stringify(key.slice(0, KEY_LENGTH_MAX)) : String(key)
  const expected = `a string of 1 to ${KEY_LENGTH_MAX} characters, or undefined for no key`
  throw new RejectedError(`invalid idempotency key ${shown}: expected ${expected}`, 400)
}

export const isKeyed = (call: string): boolean => call.startsWith(KEYED_PREFIX)
const parseKey = (call: string): string => call.slice(KEYED_PREFIX.length, -DIGEST_LENGTH)

/** Returns the outcome of a keyed call, if the store still has it. */
export const findRetained = (store: KeyStore, call: string): ExecutionRecord | undefined => {
  if (!isKeyed(call)) return undefined
  const key = parseKey(call)
  const expiresMs = store.keys.get(key)
  if (expiresMs === undefined) return undefined
  const [, digest, index, outcome] = store.keyExpiries.get(toExpiryKey(expiresMs, key))!
  return call.endsWith(digest) ? { index, outcome } : undefined
}

/** A keyed call that the leader has executed, and that is not committed yet. */
export interface PendingKey {
  readonly call: string
  readonly bytes: number
}

/** Returns true if a pending call has the same key, so that its outcome must be awaited first. */
export const isKeyPending = (call: string, pending: ReadonlyArray<PendingKey>): boolean => {
  const key = parseKey(call)
  return pending.some((other) => parseKey(other.call) === key)
}

/** The status of a key that belongs to another input. No attempt with this input can execute. */
export const KEY_REUSED_STATUS = 422

/**
 * Checks that a keyed call, which has not been executed, may be executed now.
 *
 * @throws Refusal if its key belongs to a different input, or if the store is full
 */
export const checkKey = (
  store: KeyStore,
  call: string,
  { timeMs, stateBytesMax }: { readonly timeMs: number; readonly stateBytesMax: number },
  pending: ReadonlyArray<PendingKey>
): void => {
  const key = parseKey(call)
  if ((store.keys.get(key) ?? 0) > timeMs) {
    const shown = JSON.stringify(key.slice(0, 2 * KEY_LENGTH_MAX))
    throw new Refusal(
      `idempotency key reused with a different input: ${shown}; use a new key`,
      KEY_REUSED_STATUS
    )
  }
  const capacity = Math.floor(CAPACITY_SHARE * stateBytesMax)
  let used = pending.reduce((sum, { bytes }) => sum + bytes, store.keyBytes)
  if (used < capacity) return
  // Do not count expired records. They are swept only when an entry is applied, so a store full of
  // them could otherwise reject every keyed command and never be swept.
  for (const [, [bytes]] of listExpired(store, timeMs)) {
    used -= bytes
    if (used < capacity) return
  }
  const hint = "retry when older keys have expired, or lower idempotencyKeyTtlMs"
  throw new Refusal(`idempotency key store is full (limit: ${capacity} bytes): ${hint}`, 503)
}

/** Returns when a key expires that is stored at `timeMs`. The calling replica chooses `ttlMs`. */
export const computeExpiry = (timeMs: number, ttlMs: number): number =>
  Math.ceil(timeMs) + Math.min(ttlMs, KEY_TTL_MS_MAX)

/** An upper bound on the size of a record's numbers, and of its overhead in both tables. */
const RECORD_BYTES = 96

/** Returns the bytes that a keyed call occupies in the store. */
export const getKeyBytes = (call: string, outcome: Uint8Array): number =>
  RECORD_BYTES + measure(call) + measure(parseKey(call)) + outcome.length

/**
 * Stores the key of an applied entry, if the entry has one, and sweeps expired keys. The sweep
 * frees at least as much as the entry adds, so expired keys never make the store grow.
 */
export const retain = (
  store: KeyStore,
  entry: { readonly call: string; readonly timeMs: number; readonly keyExpiresMs?: number },
  { index, outcome }: ExecutionRecord
): void => {
  const { call, timeMs, keyExpiresMs: expiresMs } = entry
  const targetBytes = store.keyBytes - SWEEP_BYTES
  if (expiresMs !== undefined) {
    const key = parseKey(call)
    const bytes = getKeyBytes(call, outcome)
    const previousMs = store.keys.get(key)
    if (previousMs !== undefined) {
      const expiryKey = toExpiryKey(previousMs, key)
      remove(store, expiryKey, store.keyExpiries.get(expiryKey)!)
    }
    const record = [bytes, call.slice(-DIGEST_LENGTH), index, outcome] as const
    store.keys.set(key, expiresMs)
    store.keyExpiries.set(toExpiryKey(expiresMs, key), record)
    store.keyBytes += bytes
  }
  if (store.keyBytes === 0) return
  for (const [expiryKey, record] of listExpired(store, timeMs)) {
    if (store.keyBytes <= targetBytes) break
    remove(store, expiryKey, record)
  }
}

const remove = (store: KeyStore, expiryKey: string, [bytes]: KeyRecord): void => {
  store.keyBytes -= bytes
  store.keyExpiries.delete(expiryKey)
  store.keys.delete(expiryKey.slice(TIME_DIGITS))
}

const TIME_DIGITS = 16
/** Times are padded to one length, so that the table sorts them numerically. */
const toExpiryKey = (expiresMs: number, key: string): string =>
  String(expiresMs).padStart(TIME_DIGITS, "0") + key

/** Iterates over the expiry entries of the keys that have expired by `timeMs`, oldest first. */
const listExpired = ({ keyExpiries }: KeyStore, timeMs: number) =>
  keyExpiries.entries({ to: toExpiryKey(Math.floor(timeMs) + 1, "") })
