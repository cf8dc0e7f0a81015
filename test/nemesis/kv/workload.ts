/** Clients that continuously read, write and watch the store, and record what they observe. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { operation } from "quorate/testing"
import {
  read,
  readLeased,
  submit as submitted,
  watch,
  ZERO_REVISION
} from "../../../apps/paxos/kv/client.ts"
import { type CommandInit, compareAndSet, get, put } from "../../../apps/paxos/kv/commands.ts"
import type { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { type Result, Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import type { Prng } from "../../../src/base/prng.ts"
import { type Clients, type Session, tolerateFailure, WRITE } from "../core/clients.ts"
import { pickKey } from "../core/keys.ts"

/** After this timeout, a client moves on and the operation's outcome is unknown. */
const CALL_MS_MAX = 5_000

const submit = (command: CommandInit) => submitted(command, { timeout: CALL_MS_MAX })
/** The key and value of each acknowledged write, by revision. */
export type Changes = Map<bigint, string>
/** Submits a write, and returns true if it changed the store. */
const write = (changes: Changes, key: string, value: string, command = put(key, value)) =>
  Effect.map(submit(command), ({ outcome, revision }) => {
    const isDone = outcome === Result_Outcome.OK
    if (isDone) changes.set(revision, `${key} ${value}`)
    return isDone
  })
const getValue = ({ responses }: Result): string | null => {
  const item = responses[0]?.items[0]
  return item === undefined ? null : Buffer.from(item.value).toString()
}

const READ_MODES = {
  log: submit,
  quorum: (command: CommandInit) => Effect.timeout(read(command), CALL_MS_MAX),
  leader: (command: CommandInit) => Effect.timeout(readLeased(command), CALL_MS_MAX)
}
/** Reads a key through the log, from a quorum, or from the leader under its lease. */
const readKey = (key: string, mode: keyof typeof READ_MODES) =>
  operation("get", { key }, Effect.map(READ_MODES[mode](get(key)), getValue))

const retry = Effect.retry({ times: 10 })
/** Reads each key once more, so that the history reveals any write that was lost. */
export const readKeys = (keys: Iterable<string>) =>
  Effect.forEach(keys, (key) => retry(readKey(key, "quorum")))

/** The key of the final write, which tells the watches to stop. */
const SENTINEL_KEY = "last"
export const writeSentinel = (changes: Changes) => retry(write(changes, SENTINEL_KEY, ""))
export interface Change {
  readonly revision: bigint
  readonly text: string
}
/** Collects changes until the sentinel arrives, or until `deadline` in case the watch misses it. */
export const watcher = (seen: Array<Change>, deadline: Promise<void>) =>
  watch({}, ZERO_REVISION).pipe(
    // Every command in this workload writes exactly one key.
    Stream.map(({ revision, items: [item] }) => {
      return { revision, text: `${decodeText(item!.key)} ${decodeText(item!.value)}` }
    }),
    Stream.takeUntil(({ text }) => text === `${SENTINEL_KEY} `),
    Stream.runForEach((change) => Effect.sync(() => seen.push(change))),
    Effect.raceFirst(Effect.promise(() => deadline)),
    Effect.match({
      onFailure: (error) => `watch failed: ${error.message}`,
      onSuccess: () => undefined
    })
  )
const decodeText = (bytes: Uint8Array): string => Buffer.from(bytes).toString()

/** Describes the first reordered, missing or incorrect change in a watch, if there is one. */
export const findWatchAnomaly = (
  seen: ReadonlyArray<Change>,
  changes: Changes
): string | undefined => {
  const index = seen.findIndex(({ revision }, i) => i > 0 && revision <= seen[i - 1]!.revision)
  if (index > 0)
    return `watch received revision ${seen[index]!.revision} after ${seen[index - 1]!.revision}`
  const found = new Map(seen.map(({ revision, text }) => [revision, text]))
  for (const [revision, text] of changes) {
    const actual = found.get(revision)
    if (actual !== text)
      return `watch received ${actual ?? "nothing"} at revision ${revision}, expected ${text}`
  }
  return undefined
}

/** Returns a function that creates a client's next operation from a unique value. */
const makeWorkload = (random: Prng, keys: Set<string>, changes: Changes) => {
  let lastRead: string | null = null
  const putKey = (key: string, value: string) =>
    operation(WRITE, { key, value }, Effect.asVoid(write(changes, key, value)))
  return (value: string): Effect.Effect<unknown, unknown, Paxos> => {
    const key = pickKey(random, keys)
    const remember = (found: string | null) => Effect.sync(() => (lastRead = found))
    switch (random.below(6)) {
      case 0:
        return Effect.flatMap(readKey(key, "log"), remember)
      case 1:
        return Effect.flatMap(readKey(key, "quorum"), remember)
      case 2:
        return Effect.flatMap(readKey(key, "leader"), remember)
      case 3: {
        if (lastRead === null) return Effect.void
        const input = { key, expected: lastRead, value }
        const swapped = write(changes, key, value, compareAndSet(key, lastRead, value))
        return operation("compareAndSet", input, swapped)
      }
      case 4: {
        // Writes that start together share a bundle.
        const writes = [putKey(key, `${value}a`), putKey(pickKey(random, keys), `${value}b`)]
        return Effect.all(writes, { concurrency: "unbounded" })
      }
      default:
        return putKey(key, value)
    }
  }
}

/** Starts `count` clients, and returns the growing collections of their keys and their changes. */
export const startWorkload = (
  clients: Clients,
  count: number,
  connect: (client: number) => Session<Paxos>
) => {
  const keys = new Set<string>()
  const changes: Changes = new Map()
  clients.start(count, (client, random) => {
    const [session, next] = [connect(client), makeWorkload(random, keys, changes)]
    return (sequence) => session(tolerateFailure(next(`${client}.${sequence}`)))
  })
  return { keys, changes }
}
