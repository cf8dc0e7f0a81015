/** The `put`, `del`, `cas` and `txn` subcommands, which go through the replicated log. */

import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { makeUsageError } from "../../../../cli/shared/errors.ts"
import { parseSeconds, stringArgument, stringFlag } from "../../../../cli/shared/flags.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { submit } from "../client.ts"
import { type CommandInit, compareAndSet, del, get, put, putWithTtl } from "../commands.ts"
import { parseBytes, parseRevision, splitArgs } from "./encoding.ts"
import { explainNoQuorum } from "./noQuorum.ts"
import { formatItems, formatOutcome, printResult } from "./results.ts"

const submitAndPrint = (command: CommandInit) =>
  Effect.flatMap(submit(command), (result) => printResult(result, formatOutcome))

const KEY = stringArgument("key", "The key")

export const PUT = Command.make(
  "put",
  {
    key: KEY,
    value: stringArgument("value", "The value to write"),
    ttl: stringFlag(
      "ttl",
      "DURATION",
      "Expire the key after 30s, 5m, 2h, etc. (default: never)"
    ).pipe(Flag.optional)
  },
  Effect.fnUntraced(function* ({ key, value, ttl }) {
    const data = [yield* parseBytes(key), yield* parseBytes(value)] as const
    yield* submitAndPrint(
      Option.isSome(ttl) ? putWithTtl(...data, yield* parseSeconds(ttl.value)) : put(...data)
    )
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Set the value of a key.",
    examples: ["quorate-kv put greeting hello", "quorate-kv put session/7 ann --ttl 30s"]
  })
)

export const DEL = Command.make(
  "del",
  { key: KEY },
  Effect.fnUntraced(function* ({ key }) {
    yield* submitAndPrint(del(yield* parseBytes(key)))
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Delete a key.",
    examples: ["quorate-kv del greeting"]
  })
)

export const CAS = Command.make(
  "cas",
  {
    key: KEY,
    old: stringArgument("old", "The expected value"),
    value: stringArgument("new", "The value to write")
  },
  Effect.fnUntraced(function* ({ key, old, value }) {
    yield* submitAndPrint(
      compareAndSet(yield* parseBytes(key), yield* parseBytes(old), yield* parseBytes(value))
    )
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Compare and set: write a value only if the key has the expected value.",
    examples: ["quorate-kv cas greeting hello goodbye"]
  })
)

/** The builders for the operations that a transaction can contain, by verb. */
const OPERATIONS: { readonly [verb: string]: typeof put | typeof get } = { put, get, del }

const parseOperations = Effect.fnUntraced(function* (lines: ReadonlyArray<string>) {
  const operations = []
  for (const line of lines) {
    const [verb = "", ...texts] = yield* splitArgs(line)
    const make = Object.hasOwn(OPERATIONS, verb) ? OPERATIONS[verb] : undefined
    if (make?.length !== texts.length) {
      return yield* makeUsageError(
        `invalid operation "${line}": expected put KEY VALUE, get KEY or del KEY`
      )
    }
    const [key, value] = yield* Effect.forEach(texts, parseBytes)
    operations.push(...make(key!, value!).operations)
  }
  return operations
})

const repeatedFlag = (name: string, metavar: string, description: string) =>
  stringFlag(name, metavar, description).pipe(Flag.atLeast(0))

export const TXN = Command.make(
  "txn",
  {
    values: repeatedFlag("if", "'KEY VALUE'", "Require the key to have this value"),
    revisions: repeatedFlag(
      "if-revision",
      "'KEY REVISION'",
      "Require the key to be at this revision, or absent if 0"
    ),
    operations: repeatedFlag("then", "OPERATION", "Run this operation if all comparisons succeed"),
    otherwise: repeatedFlag("else", "OPERATION", "Run this operation if a comparison fails")
  },
  Effect.fnUntraced(function* ({ values, revisions, operations, otherwise }) {
    const compare = []
    for (const line of values) {
      const [key, value, extra] = yield* splitArgs(line)
      if (key === undefined || value === undefined || extra !== undefined)
        return yield* makeUsageError(
          `invalid --if "${line}": expected KEY VALUE; quote a key or value that contains spaces`
        )
      const test = { case: "value", value: yield* parseBytes(value) } as const
      compare.push({ key: yield* parseBytes(key), test })
    }
    for (const line of revisions) {
      const [key = "", text = "", extra] = yield* splitArgs(line)
      if (extra !== undefined)
        return yield* makeUsageError(`invalid --if-revision "${line}": expected KEY REVISION`)
      const { revision, clusterId } = yield* parseRevision(text)
      const test = { case: "revision", value: revision } as const
      compare.push({ key: yield* parseBytes(key), test, clusterId })
    }
    const command = {
      compare,
      operations: yield* parseOperations(operations),
      otherwise: yield* parseOperations(otherwise)
    }
    yield* printResult(yield* submit(command), (result) =>
      Effect.zipWith(formatOutcome(result), formatItems(result), (outcome, items) => [
        ...outcome,
        ...items
      ])
    )
  }, explainNoQuorum)
).pipe(
  withHelp({
    summary: "Run an atomic transaction on several keys.",
    details: `An operation is 'put KEY VALUE', 'get KEY' or 'del KEY'. Each flag can be repeated.`,
    examples: ["quorate-kv txn --if 'a 1' --then 'put a 2' --then 'put b 2' --else 'get a'"]
  })
)
