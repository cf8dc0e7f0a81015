/** `quorate-kv backup` and `restore`: all items in a file. */
import { rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { create, fromJsonString, toJsonString } from "@bufbuild/protobuf"
import * as Clock from "effect/Clock"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { Backup } from "quorate/platform-node"
import {
  CommandSchema,
  type Item,
  ItemSchema,
  Result_Outcome
} from "../../../../gen/paxos/v1/store_pb.ts"
import { readInOrder, readPages, revisionText, submit } from "../client.ts"
import {
  COMMAND_BYTES_MAX,
  COMMAND_PARTS_MAX,
  type CommandInit,
  charsOf,
  commandOf,
  put,
  putTemporary,
  wrongWith
} from "../commands.ts"
import { LOST_MAX } from "../store.ts"
import { groupAnswers, patientRead, untilAnswered } from "./retry.ts"

export class BackupFailed extends Data.TaggedError("BackupFailed")<{ readonly message: string }> {}

const FILE = Argument.String("file")

/** Distinguishes a key-value backup from the backup of a service. */
const HEADER = { contents: "items" }

/** After the header, a backup contains one line of JSON for each item, in key order. */
const lineOf = (item: Item): Buffer => Buffer.from(`${toJsonString(ItemSchema, item)}\n`)
const itemIn = (line: Buffer): Item => fromJsonString(ItemSchema, line.toString())
/** The same without the value, which may be large. */
const headIn = (line: Buffer): { readonly key: string; readonly revision: number } => {
  const { key, revision = 0 } = JSON.parse(line.toString())
  return { key: charsOf(Buffer.from(key, "base64")), revision: Number(revision) }
}

/** Streams the item lines of a backup, which may be larger than memory. */
const linesIn = (file: string): Iterable<Buffer> => {
  const { about, state } = Backup.open(file)
  if ("contents" in about && about.contents === HEADER.contents) return splitLines(state)
  throw new Error("not a key-value backup: see quorate restore --help")
}

function* splitLines(pieces: Iterable<Uint8Array>): Generator<Buffer, void> {
  let rest = Buffer.alloc(0)
  for (const piece of pieces) {
    const bytes = Buffer.concat([rest, piece])
    let at = 0
    for (let end = bytes.indexOf("\n"); end >= 0; end = bytes.indexOf("\n", at)) {
      yield bytes.subarray(at, end + 1)
      at = end + 1
    }
    rest = bytes.subarray(at)
  }
}

/** Few large pieces are written faster than many small ones. */
function* joined(lines: Iterable<Buffer>): Generator<Buffer, void> {
  let [waiting, bytes] = [[] as Buffer[], 0]
  for (const line of lines) {
    waiting.push(line)
    bytes += line.length
    if (bytes < WRITE_BYTES) continue
    yield Buffer.concat(waiting)
    ;[waiting, bytes] = [[], 0]
  }
  yield Buffer.concat(waiting)
}
const WRITE_BYTES = 1_048_576

/**
 * Puts other lines among those of a file, in the order of their keys. One takes the place of a line
 * with the same key. Where it is `undefined`, the key is gone.
 */
function* merged(
  lines: Iterable<Buffer>,
  others: ReadonlyMap<string, Buffer | undefined>
): Generator<Buffer, void> {
  const left = [...others].sort(([a], [b]) => (a < b ? 1 : -1))
  for (const line of lines) {
    const key = left.length > 0 ? headIn(line).key : ""
    let isOld = false
    while (left.length > 0 && left.at(-1)![0] <= key) {
      const [other, instead] = left.pop()!
      isOld = other === key
      if (instead !== undefined) yield instead
    }
    if (!isOld) yield line
  }
  for (const [, line] of left.reverse()) if (line !== undefined) yield line
}

const failureOn = (file: string) => (cause: unknown) =>
  new BackupFailed({ message: `${file}: ${(cause as Error).message}` })
const onFile = <A>(file: string, run: () => A) => Effect.try({ try: run, catch: failureOn(file) })

/** Beside the backup, because a folder for temporary files may be in memory. */
const spoolOf = (file: string): string => {
  const isPlain = file !== "-" && statSync(file, { throwIfNoEntry: false })?.isFile() !== false
  return `${isPlain ? file : join(tmpdir(), "quorate-kv")}.${process.pid}.items`
}

export const BACKUP = Command.make(
  "backup",
  { file: FILE },
  Effect.fnUntraced(function* ({ file }) {
    yield* groupAnswers
    // What changes while the items are read has its place among them only in the end.
    const spool = yield* onFile(file, () => spoolOf(file))
    const read = yield* onFile(file, () => new Backup.NewFile(spool))
    const write = Effect.gen(function* () {
      const take = (items: ReadonlyArray<Item>) =>
        onFile(file, () => read.write(Buffer.concat(items.map(lineOf))))
      const { changed, ...revision } = yield* readInOrder(patientRead, take)
      const later = Array.from(
        changed,
        ([key, item]) => [key, item.deleted ? undefined : lineOf(item)] as const
      )
      let count = 0
      const lines = function* () {
        for (const line of merged(splitLines(Backup.unsealed(spool)), new Map(later))) {
          count++
          yield line
        }
      }
      yield* onFile(file, () => {
        read.seal()
        read.end()
      })
      const isFile = yield* Effect.tryPromise({
        try: () => Backup.writeStream(file, HEADER, joined(lines())),
        catch: failureOn(file)
      })
      const told = `${count} items at revision ${revisionText(revision)}`
      yield* isFile ? Console.log(told) : Console.error(told)
    })
    yield* Effect.ensuring(
      write,
      Effect.sync(() => {
        read.drop()
        rmSync(spool, { force: true })
      })
    )
  })
).pipe(
  Command.withDescription(
    'Writes all items, as they are at one revision, to a file or to "-", the standard output.'
  )
)

/** What must be known of a backup before anything is written. */
interface Survey {
  readonly count: number
  readonly highest: number
}

/** @throws Error if the file is damaged, or no backup */
const surveyOf = (file: string): Survey => {
  // Nobody looks into a damaged one.
  for (const _ of Backup.unsealed(file));
  let [count, highest, last] = [0, 0, ""]
  for (const line of linesIn(file)) {
    const { key, revision } = headIn(line)
    if (key <= last) throw new Error(`invalid backup: item ${count + 1} is not in key order`)
    last = key
    highest = Math.max(highest, revision)
    count++
  }
  return { count, highest }
}

function* itemsIn(file: string): Generator<Item, void> {
  for (const line of linesIn(file)) yield itemIn(line)
}

const OTHERS = "the store has items that the backup lacks; restore into an empty one"
const isSame = (a: Item | undefined, b: Item): boolean =>
  a !== undefined && charsOf(a.key) === charsOf(b.key) && Buffer.compare(a.value, b.value) === 0

export const RESTORE = Command.make(
  "restore",
  { file: FILE },
  Effect.fnUntraced(function* ({ file }) {
    const survey = yield* onFile(file, () => surveyOf(file))
    yield* groupAnswers
    // An earlier start may have written a part: the first ones, and perhaps some others.
    const known = itemsIn(file)
    let [passed, first] = [0, 0]
    const compare = (there: Item) => {
      for (;;) {
        const { value: item } = known.next()
        passed++
        if (item !== undefined && charsOf(item.key) < charsOf(there.key)) continue
        if (first === passed - 1) first = passed
        return isSame(item ?? undefined, there)
      }
    }
    yield* Stream.runForEach(readPages({ limit: 0 }, patientRead), ({ answers }) =>
      Effect.flatMap(
        onFile(file, () => answers[0]!.items.every(compare)),
        (fits) => (fits ? Effect.void : new BackupFailed({ message: OTHERS }))
      )
    )
    known.return()
    // Before the first item is there, so that no lock gets a lower number.
    yield* submit(commandOf({ case: "raise", value: yield* aboveAll(survey) }))
    const parts = partsOf(itemsIn(file), first)
    const writeParts = Effect.gen(function* () {
      for (;;) {
        const { value: part } = yield* onFile(file, () => parts.next())
        if (part === undefined) return
        yield* write(part)
      }
    })
    yield* Effect.all(
      Array.from({ length: UNDER_WAY }, () => writeParts),
      { concurrency: UNDER_WAY, discard: true }
    )
    yield* Console.log(`${survey.count} items`)
  })
).pipe(Command.withDescription("Writes a backup into an empty store, or what it still lacks."))

/** Writes what the store lacks of some items. */
const write = Effect.fnUntraced(function* (items: ReadonlyArray<Item>) {
  for (let left = items; left.length > 0; ) {
    const { outcome, answers } = yield* untilAnswered((options) => submit(putNew(left), options))
    if (outcome === Result_Outcome.FULL)
      return yield* new BackupFailed({ message: "the store is full" })
    if (outcome !== Result_Outcome.OTHERWISE) return
    // An earlier attempt has written some of them, unless somebody else did.
    const there = new Map(answers.flatMap(({ items }) => items.map((it) => [charsOf(it.key), it])))
    const others = left.filter((item) => !there.has(charsOf(item.key)))
    if (left.some((item) => !others.includes(item) && !isSame(there.get(charsOf(item.key)), item)))
      return yield* new BackupFailed({ message: OTHERS })
    left = others
  }
})

/**
 * Returns a revision that no store with these items has reached. Nobody knows the last one: the
 * store went on after the backup. But it wrote less than a million commands a second. If a clock is
 * wrong, the revisions of the backup still count.
 */
const aboveAll = ({ highest }: Survey) =>
  Effect.map(Clock.currentTimeMillis, (nowMs) =>
    BigInt(Math.max(highest + LOST_MAX, 1_000 * nowMs))
  )

/** Commands that are under way at once. More would make each other late on a slow line. */
const UNDER_WAY = 4
/** An item takes a comparison, and an operation in each branch. */
const ITEM_PARTS = 3

/** Items that fit one command. @param from the number of the first one */
function* partsOf(items: Iterable<Item>, from: number): Generator<ReadonlyArray<Item>, void> {
  let part: Array<Item> = []
  let [bytes, number] = [0, 0]
  for (const item of items) {
    if (number++ < from) continue
    const more = ITEM_PARTS * item.key.length + item.value.length
    const isFull = (part.length + 1) * ITEM_PARTS > COMMAND_PARTS_MAX
    if (part.length > 0 && (isFull || bytes + more > COMMAND_BYTES_MAX)) {
      yield part
      part = []
      bytes = 0
    }
    part.push(item)
    bytes += more
  }
  if (part.length > 0) yield part
}

/** Writes nothing if the store has one of the keys: then it gets all of them. */
const putNew = (items: ReadonlyArray<Item>): CommandInit => {
  const command = {
    compare: items.map(({ key }) => ({ key, test: { case: "revision", value: 0n } as const })),
    operations: items.flatMap(({ key, value, ttlSeconds }) => {
      const written = ttlSeconds > 0 ? putTemporary(key, value, ttlSeconds) : put(key, value)
      return written.operations
    }),
    otherwise: commandOf(...items.map(({ key }) => ({ case: "get", value: key }) as const))
      .operations
  }
  // The largest items leave no room for a comparison. Writing one twice does no harm.
  return wrongWith(create(CommandSchema, command)) === undefined
    ? command
    : { operations: command.operations }
}
