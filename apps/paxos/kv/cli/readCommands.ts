/** The commands that read the store, without a slot. */
import { toJson } from "@bufbuild/protobuf"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { ItemSchema } from "../../../../gen/paxos/v1/store_pb.ts"
import {
  formatRevision,
  REVISION_QUERY,
  read,
  readLeased,
  readPages,
  readStale,
  type WatchEvent,
  watch
} from "../client.ts"
import { get } from "../commands.ts"
import { formatEscaped, formatRaw, Json, parseBytes, parseRevision } from "./encoding.ts"
import { formatItem, formatItems, printResult, ReportedError } from "./results.ts"
import { checkAvailable, readWithRetry } from "./retry.ts"

const STALE = Flag.Boolean("stale").pipe(
  Flag.withDefault(false),
  Flag.withDescription("asks one node only, which may lack the last changes")
)

const LEADER = Flag.Boolean("leader").pipe(
  Flag.withDefault(false),
  Flag.withDescription("asks the leader alone while it has a lease: see apps/paxos/lease.ts")
)

const makeGetCommand = (show: typeof formatRaw | typeof formatEscaped) =>
  Command.make(
    "get",
    { key: Argument.String("key"), stale: STALE, leader: LEADER },
    Effect.fnUntraced(function* ({ key, stale, leader }) {
      const by = stale ? readStale : leader ? readLeased : read
      const result = yield* by(get(yield* parseBytes(key)))
      const item = result.responses[0]?.items[0]
      yield* printResult(result, () =>
        Effect.map(item ? show(item.value) : Effect.succeed("(nil)"), (text) => [text])
      )
      if (item === undefined) yield* new ReportedError()
    })
  ).pipe(Command.withDescription("Prints the value of a key, or (nil)."))

export const GET = makeGetCommand(formatRaw)
/** In the shell other results follow, so each is a line. */
export const GET_LINE = makeGetCommand(formatEscaped)

const makeStringFlag = (name: string, description: string) =>
  Flag.String(name).pipe(Flag.withDefault(""), Flag.withDescription(description))

export const RANGE = Command.make(
  "range",
  {
    prefix: Argument.String("prefix").pipe(Argument.withDefault("")),
    from: makeStringFlag("start", "the first key"),
    until: makeStringFlag("end", "the first key that is left out"),
    limit: Flag.Int("limit").pipe(Flag.withDefault(0), Flag.withDescription("most items; 0: all")),
    stale: STALE
  },
  Effect.fnUntraced(function* ({ from, until, limit, stale, ...texts }) {
    const prefix = yield* parseBytes(texts.prefix)
    const range = { prefix, start: yield* parseBytes(from), end: yield* parseBytes(until), limit }
    if (!stale) yield* checkAvailable
    yield* Stream.runForEach(readPages(range, stale ? readStale : readWithRetry), (page) =>
      printResult(page, formatItems)
    )
  })
).pipe(Command.withDescription("Prints keys and values, in the order of the keys."))

export const WATCH = Command.make(
  "watch",
  {
    key: Argument.String("key").pipe(Argument.withDefault("")),
    prefix: Flag.Boolean("prefix").pipe(
      Flag.withDefault(false),
      Flag.withDescription("all keys that begin with this one")
    ),
    after: Flag.String("after").pipe(
      Flag.optional,
      Flag.withDescription("also the changes after this revision; 0: all; default: from now on")
    )
  },
  Effect.fnUntraced(function* ({ key, prefix, after }) {
    const start = yield* parseBytes(key)
    const all = prefix || key === ""
    const range = all ? { prefix: start } : { start, end: Buffer.concat([start, Buffer.of(0)]) }
    const from = Option.isSome(after)
      ? yield* parseRevision(after.value)
      : yield* read(REVISION_QUERY)
    yield* Stream.runForEach(watch(range, from), printChange)
  })
).pipe(Command.withDescription("Prints the changes of a key, or of all, until it is told to stop."))

/** Prints all changes of a revision at once, so that no reader goes on after a part of them. */
const printChange = Effect.fnUntraced(function* (change: WatchEvent) {
  const revision = formatRevision(change)
  if (yield* Json) {
    const items = change.items.map((item) => toJson(ItemSchema, item))
    return yield* Console.log(JSON.stringify({ revision, items }))
  }
  const lines = yield* Effect.forEach(change.items, (item) =>
    item.deleted
      ? Effect.map(formatEscaped(item.key), (key) => `${revision}\tdel\t${key}`)
      : Effect.map(formatItem(item), (text) => `${revision}\tput\t${text}`)
  )
  yield* Console.log(lines.join("\n"))
})
