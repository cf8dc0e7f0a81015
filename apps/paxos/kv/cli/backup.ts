/**
 * `quorate-kv backup` and `restore`, which stream all items to and from a file.
 *
 * A backup scans the store into a spool file while clients keep writing, and then merges in the
 * changes made during the scan to obtain a snapshot at one revision. A restore writes only the keys
 * that are absent, so an interrupted restore can be resumed.
 */
import { statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { create, fromJsonString } from "@bufbuild/protobuf"
import * as Clock from "effect/Clock"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { failIfInterrupted } from "../../../../cli/shared/errors.ts"
import { stringArgument } from "../../../../cli/shared/flags.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import {
  CommandSchema,
  type Item,
  ItemSchema,
  Result_Outcome
} from "../../../../gen/paxos/v1/store_pb.ts"
import { formatCount } from "../../../../src/base/formatCount.ts"
import * as Backup from "../../../../src/platform-node/Backup.ts"
import { formatRevision, readInOrder, readPages, submit } from "../client.ts"
import {
  COMMAND_BYTES_MAX,
  COMMAND_PARTS_MAX,
  type CommandInit,
  makeCommand,
  put,
  putWithTtl,
  toLatin1,
  validateCommand
} from "../commands.ts"
import { LOST_REVISIONS_MAX } from "../store.ts"
import { decodeItemHeader, ItemSpool, splitLines } from "./itemSpool.ts"
import { explainNoQuorum } from "./noQuorum.ts"
import { checkAvailable, readWithRetry, retryTransient } from "./retry.ts"

export class BackupError extends Data.TaggedError("BackupError")<{ readonly message: string }> {}

/** Distinguishes a key-value backup from the backup of a service. */
const HEADER = { contents: "items" }

/** After the header, a backup contains one line of JSON for each item, in key order. */
const decodeItem = (line: Buffer): Item => fromJsonString(ItemSchema, line.toString())

/** Streams the item lines of a backup, which may be larger than memory. */
const readItemLines = (file: string): Iterable<Buffer> => {
  const { header, state } = Backup.open(file)
  if ("contents" in header && header.contents === HEADER.contents) return splitLines(state)
  throw new Error(
    'not a key-value backup; to restore a service, see "quorate-replicated restore --help"'
  )
}

const toBackupError = (file: string) => (cause: unknown) =>
  new BackupError({ message: `${file}: ${(cause as Error).message}` })
const tryFile = <A>(file: string, run: () => A) =>
  Effect.try({ try: run, catch: toBackupError(file) })

/** Places the spool next to the backup if possible, as the temp directory may be in memory. */
const getSpoolPrefix = (file: string): string => {
  const isPlain = file !== "-" && statSync(file, { throwIfNoEntry: false })?.isFile() !== false
  return `${isPlain ? file : join(tmpdir(), "quorate-kv")}.items-`
}

export const BACKUP = Command.make(
  "backup",
  { file: stringArgument("file", 'The backup file to write, or "-" for standard output') },
  Effect.fnUntraced(
    function* ({ file }) {
      yield* checkAvailable
      // Spool the scan, because concurrent changes can be merged in only after it has finished.
      const spool = yield* Effect.acquireRelease(
        tryFile(file, () => new ItemSpool(getSpoolPrefix(file))),
        (spool) => Effect.sync(() => spool.close())
      )
      const revision = yield* readInOrder(readWithRetry, (items, changes) =>
        tryFile(file, () => spool.add(items, changes))
      )
      const isFile = yield* Effect.tryPromise({
        try: () => Backup.writeStream(file, HEADER, spool.read()),
        catch: toBackupError(file)
      })
      const count = formatCount(spool.count, "item")
      const text = `backed up ${count} at revision ${formatRevision(revision)}`
      yield* isFile ? Console.log(text) : Console.error(text)
    },
    Effect.scoped,
    explainNoQuorum,
    failIfInterrupted
  )
).pipe(
  withHelp({
    summary: "Write a consistent snapshot of all keys to a file.",
    examples: ["quorate-kv backup store.backup", "quorate-kv backup - | gzip > store.backup.gz"]
  })
)

/** What a restore needs to know about a backup before it writes anything. */
interface BackupSummary {
  readonly count: number
  readonly highestRevision: number
}

/** @throws Error if the file is corrupt or is not a key-value backup */
const scanBackup = (file: string): BackupSummary => {
  // Verify the integrity of the whole file before parsing any of it.
  for (const _ of Backup.readChecksummed(file));
  let [count, highestRevision, last] = [0, 0, ""]
  for (const line of readItemLines(file)) {
    const { key, revision } = decodeItemHeader(line)
    if (key <= last) throw new Error(`invalid backup: item ${count + 1} is not in key order`)
    last = key
    highestRevision = Math.max(highestRevision, revision)
    count++
  }
  return { count, highestRevision }
}

function* readItems(file: string): Generator<Item, void> {
  for (const line of readItemLines(file)) yield decodeItem(line)
}

const NOT_EMPTY_MESSAGE =
  "failed to restore: the store contains items that are not in the backup; use an empty store"
const isSameItem = (a: Item | undefined, b: Item): boolean =>
  a !== undefined && toLatin1(a.key) === toLatin1(b.key) && Buffer.compare(a.value, b.value) === 0

export const RESTORE = Command.make(
  "restore",
  { file: stringArgument("file", "The backup file to restore") },
  Effect.fnUntraced(
    function* ({ file }) {
      const summary = yield* tryFile(file, () => scanBackup(file))
      yield* checkAvailable
      // An interrupted restore may have written a prefix of the items, and some later items too.
      // Check that every stored item is in the backup, and find the first item that is missing.
      const backupItems = readItems(file)
      let [passed, first] = [0, 0]
      const compare = (stored: Item) => {
        for (;;) {
          const { value: item } = backupItems.next()
          passed++
          if (item !== undefined && toLatin1(item.key) < toLatin1(stored.key)) continue
          if (first === passed - 1) first = passed
          return isSameItem(item ?? undefined, stored)
        }
      }
      yield* Stream.runForEach(readPages({ limit: 0 }, readWithRetry), ({ responses }) =>
        Effect.flatMap(
          tryFile(file, () => responses[0]!.items.every(compare)),
          (fits) => (fits ? Effect.void : new BackupError({ message: NOT_EMPTY_MESSAGE }))
        )
      )
      backupItems.return()
      // Raise the revision before writing any item. Revisions serve as fencing tokens, so a lock in
      // the restored store must get a higher revision than any lock in the original store.
      yield* submit(
        makeCommand({ case: "bumpRevision", value: yield* getRestoreRevision(summary) })
      )
      const parts = batchItems(readItems(file), first)
      const writeParts = Effect.gen(function* () {
        for (;;) {
          const { value: part } = yield* tryFile(file, () => parts.next())
          if (part === undefined) return
          yield* writeMissing(part)
        }
      })
      yield* Effect.all(
        Array.from({ length: IN_FLIGHT_MAX }, () => writeParts),
        { concurrency: IN_FLIGHT_MAX, discard: true }
      )
      yield* Console.log(`restored ${formatCount(summary.count, "item")}`)
    },
    explainNoQuorum,
    failIfInterrupted
  )
).pipe(
  withHelp({
    summary: "Restore a backup into an empty store, or resume an interrupted restore.",
    examples: ["quorate-kv restore store.backup"]
  })
)

/** Writes the items that the store does not contain yet. */
const writeMissing = Effect.fnUntraced(function* (items: ReadonlyArray<Item>) {
  for (let pending = items; pending.length > 0; ) {
    const { outcome, responses } = yield* retryTransient((options) =>
      submit(putIfAbsent(pending), options)
    )
    if (outcome === Result_Outcome.FULL)
      return yield* new BackupError({
        message: 'failed to restore: the store is full; raise "stateBytesMax" in the group file'
      })
    if (outcome !== Result_Outcome.COMPARE_FAILED) return
    // Some keys already exist. A key with the backup's value was written by an earlier attempt. A
    // key with any other value means that the store was not empty.
    const stored = new Map(
      responses.flatMap(({ items }) => items.map((it) => [toLatin1(it.key), it]))
    )
    const missing = pending.filter((item) => !stored.has(toLatin1(item.key)))
    if (
      pending.some(
        (item) => !missing.includes(item) && !isSameItem(stored.get(toLatin1(item.key)), item)
      )
    )
      return yield* new BackupError({ message: NOT_EMPTY_MESSAGE })
    pending = missing
  }
})

/**
 * Returns a revision higher than any that the original store reached. That store kept running after
 * the backup, so its last revision is unknown. However, it executed fewer than a million commands
 * per second, so Unix time in microseconds is an upper bound. If the clock is wrong, the backup's
 * own revisions provide a fallback.
 */
const getRestoreRevision = ({ highestRevision }: BackupSummary) =>
  Effect.map(Clock.currentTimeMillis, (nowMs) =>
    BigInt(Math.max(highestRevision + LOST_REVISIONS_MAX, 1_000 * nowMs))
  )

/** The maximum number of commands in flight. On a slow link, more would cause timeouts. */
const IN_FLIGHT_MAX = 4
/** Each item needs one comparison and one operation in each branch. */
const ITEM_PARTS = 3

/** Groups items into batches that each fit in one command, skipping the first `from` items. */
function* batchItems(items: Iterable<Item>, from: number): Generator<ReadonlyArray<Item>, void> {
  let part: Array<Item> = []
  let [bytes, number] = [0, 0]
  for (const item of items) {
    if (number++ < from) continue
    const size = ITEM_PARTS * item.key.length + item.value.length
    const isFull = (part.length + 1) * ITEM_PARTS > COMMAND_PARTS_MAX
    if (part.length > 0 && (isFull || bytes + size > COMMAND_BYTES_MAX)) {
      yield part
      part = []
      bytes = 0
    }
    part.push(item)
    bytes += size
  }
  if (part.length > 0) yield part
}

/** Builds a command that writes the items if none of the keys exists, and otherwise reads them. */
const putIfAbsent = (items: ReadonlyArray<Item>): CommandInit => {
  const command = {
    compare: items.map(({ key }) => ({ key, test: { case: "revision", value: 0n } as const })),
    operations: items.flatMap(({ key, value, ttlSeconds }) => {
      const written = ttlSeconds > 0 ? putWithTtl(key, value, ttlSeconds) : put(key, value)
      return written.operations
    }),
    otherwise: makeCommand(...items.map(({ key }) => ({ case: "get", value: key }) as const))
      .operations
  }
  // A very large item leaves no room in the command for a comparison, so it is written
  // unconditionally. A retry may then write the same value twice, which is harmless.
  return validateCommand(create(CommandSchema, command)) === undefined
    ? command
    : { operations: command.operations }
}
