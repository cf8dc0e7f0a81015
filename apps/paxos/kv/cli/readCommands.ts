/** The `get`, `range` and `watch` subcommands, which bypass the replicated log. */
import { toJson } from "@bufbuild/protobuf"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { ReportedError } from "../../../../cli/shared/errors.ts"
import { booleanFlag, stringArgument, stringFlag } from "../../../../cli/shared/flags.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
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
import { explainNoQuorum } from "./noQuorum.ts"
import { formatItem, formatItems, printResult } from "./results.ts"
import { checkAvailable, readWithRetry } from "./retry.ts"

const STALE = booleanFlag("stale", "Read from one node, whose data may be stale")

const LEADER = booleanFlag("leader", "Read from the leader alone while it holds a lease")

const makeGetCommand = (show: typeof formatRaw | typeof formatEscaped) =>
  Command.make(
    "get",
    { key: stringArgument("key", "The key to read"), stale: STALE, leader: LEADER },
    Effect.fnUntraced(function* ({ key, stale, leader }) {
      const readKey = stale ? readStale : leader ? readLeased : read
      const result = yield* readKey(get(yield* parseBytes(key)))
      const item = result.responses[0]?.items[0]
      yield* printResult(result, () =>
        Effect.map(item ? show(item.value) : Effect.succeed("(nil)"), (text) => [text])
      )
      if (item === undefined) yield* new ReportedError()
    }, explainNoQuorum)
  ).pipe(
    withHelp({
      summary: "Print the value of a key, or (nil) if the key does not exist.",
      details: "The read is linearizable unless you pass --stale.",
      examples: ["quorate-kv get greeting"]
    })
  )

export const GET = makeGetCommand(formatRaw)
/** The shell's variant of `get`, which escapes the value so that each result is one line. */
export const GET_LINE = makeGetCommand(formatEscaped)

const keyFlag = (name: string, description: string) =>
  stringFlag(name, "KEY", description).pipe(Flag.withDefault(Effect.succeed("")))

export const RANGE = Command.make(
  "range",
  {
    prefix: stringArgument("prefix", "List only keys with this prefix (default: all keys)").pipe(
      Argument.withDefault(Effect.succeed(""))
    ),
    from: keyFlag("start", "The start of the range, inclusive (default: the first key)"),
    until: keyFlag("end", "The end of the range, exclusive (default: no upper bound)"),
    limit: Flag.Int("limit").pipe(
      Flag.withMetavar("N"),
      Flag.withDefault(Effect.succeed(0)),
      Flag.withDescription("The maximum number of keys (default: no limit)")
    ),
    stale: STALE
  },
  Effect.fnUntraced(function* ({ from, until, limit, stale, ...texts }) {
    const prefix = yield* parseBytes(texts.prefix)
    const range = { prefix, start: yield* parseBytes(from), end: yield* parseBytes(until), limit }
    if (!stale) yield* checkAvailable
    yield* Stream.runForEach(readPages(range, stale ? readStale : readWithRetry), (page) =>
      printResult(page, formatItems)
    )
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "List keys and values in key order.",
    examples: ["quorate-kv range users/ --limit 10"]
  })
)

export const WATCH = Command.make(
  "watch",
  {
    key: stringArgument("key", "The key to watch (default: all keys)").pipe(
      Argument.withDefault(Effect.succeed(""))
    ),
    prefix: booleanFlag("prefix", "Treat the key as a prefix"),
    after: stringFlag(
      "after",
      "REVISION",
      "Start after this revision; 0 replays all changes (default: now)"
    ).pipe(Flag.optional)
  },
  Effect.fnUntraced(function* ({ key, prefix, after }) {
    const start = yield* parseBytes(key)
    const all = prefix || key === ""
    const range = all ? { prefix: start } : { start, end: Buffer.concat([start, Buffer.of(0)]) }
    const from = Option.isSome(after)
      ? yield* parseRevision(after.value)
      : yield* read(REVISION_QUERY)
    yield* Stream.runForEach(watch(range, from), printChange)
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Watch a key or prefix and print each change.",
    examples: ["quorate-kv watch users/ --prefix"]
  })
)

/** Prints a revision's changes in one write, so that a consumer never resumes mid-revision. */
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
