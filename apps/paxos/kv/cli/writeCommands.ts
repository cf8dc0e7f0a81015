/** The commands that write: they go through a slot. */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { submit } from "../client.ts"
import { type CommandInit, compareAndSet, del, get, put, putWithTtl } from "../commands.ts"
import { parseBytes, parseRevision, parseSeconds, splitArgs, usageError } from "./encoding.ts"
import { formatItems, formatOutcome, printResult } from "./results.ts"

const submitAndPrint = (command: CommandInit) =>
  Effect.flatMap(submit(command), (result) => printResult(result, formatOutcome))

const KEY = Argument.String("key")

export const PUT = Command.make(
  "put",
  {
    key: KEY,
    value: Argument.String("value"),
    ttl: Flag.String("ttl").pipe(
      Flag.optional,
      Flag.withDescription("the key goes after this time, such as 30s, 5m or 2h; default: it stays")
    )
  },
  Effect.fnUntraced(function* ({ key, value, ttl }) {
    const data = [yield* parseBytes(key), yield* parseBytes(value)] as const
    yield* submitAndPrint(
      Option.isSome(ttl) ? putWithTtl(...data, yield* parseSeconds(ttl.value)) : put(...data)
    )
  })
).pipe(Command.withDescription("Writes a value."))

export const DEL = Command.make(
  "del",
  { key: KEY },
  Effect.fnUntraced(function* ({ key }) {
    yield* submitAndPrint(del(yield* parseBytes(key)))
  })
).pipe(Command.withDescription("Deletes a key."))

export const CAS = Command.make(
  "cas",
  { key: KEY, old: Argument.String("old"), value: Argument.String("new") },
  Effect.fnUntraced(function* ({ key, old, value }) {
    yield* submitAndPrint(
      compareAndSet(yield* parseBytes(key), yield* parseBytes(old), yield* parseBytes(value))
    )
  })
).pipe(Command.withDescription("Writes a new value if the key has the old one."))

/** Makes the operations that a line of a transaction names. */
const OPERATIONS: { readonly [verb: string]: typeof put | typeof get } = { put, get, del }

const parseOperations = Effect.fnUntraced(function* (lines: ReadonlyArray<string>) {
  const operations = []
  for (const line of lines) {
    const [verb = "", ...texts] = yield* splitArgs(line)
    const make = Object.hasOwn(OPERATIONS, verb) ? OPERATIONS[verb] : undefined
    if (make?.length !== texts.length) {
      return yield* usageError(`"${line}" is none of put KEY VALUE, get KEY, del KEY`)
    }
    const [key, value] = yield* Effect.forEach(texts, parseBytes)
    operations.push(...make(key!, value!).operations)
  }
  return operations
})

const makeRepeatedFlag = (name: string, description: string) =>
  Flag.String(name).pipe(Flag.atLeast(0), Flag.withDescription(description))

export const TXN = Command.make(
  "txn",
  {
    values: makeRepeatedFlag("if", "'KEY VALUE': the key has this value"),
    revisions: makeRepeatedFlag(
      "if-revision",
      "'KEY REVISION': this revision wrote the key; 0: there is no such key"
    ),
    operations: makeRepeatedFlag("then", "'put KEY VALUE', 'get KEY' or 'del KEY'"),
    otherwise: makeRepeatedFlag("else", "the same, for when a comparison does not hold")
  },
  Effect.fnUntraced(function* ({ values, revisions, operations, otherwise }) {
    const compare = []
    for (const line of values) {
      const [key, value, more] = yield* splitArgs(line)
      if (key === undefined || value === undefined || more !== undefined)
        return yield* usageError(`"${line}" is not KEY VALUE; quote what has spaces`)
      const test = { case: "value", value: yield* parseBytes(value) } as const
      compare.push({ key: yield* parseBytes(key), test })
    }
    for (const line of revisions) {
      const [key = "", text = "", more] = yield* splitArgs(line)
      if (more !== undefined) return yield* usageError(`"${line}" is not KEY and a revision`)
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
  })
).pipe(Command.withDescription("Compares keys, then runs operations on several keys at once."))
