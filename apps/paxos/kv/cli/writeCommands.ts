/** The commands that write: they go through a slot. */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { submit } from "../client.ts"
import { type CommandInit, compareAndSet, del, get, put, putTemporary } from "../commands.ts"
import { bytesOf, revisionOf, secondsOf, usageError, wordsOf } from "./encoding.ts"
import { itemsText, outcomeText, print } from "./results.ts"

const run = (command: CommandInit) =>
  Effect.flatMap(submit(command), (result) => print(result, outcomeText))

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
    const data = [yield* bytesOf(key), yield* bytesOf(value)] as const
    yield* run(
      Option.isSome(ttl) ? putTemporary(...data, yield* secondsOf(ttl.value)) : put(...data)
    )
  })
).pipe(Command.withDescription("Writes a value."))

export const DEL = Command.make(
  "del",
  { key: KEY },
  Effect.fnUntraced(function* ({ key }) {
    yield* run(del(yield* bytesOf(key)))
  })
).pipe(Command.withDescription("Deletes a key."))

export const CAS = Command.make(
  "cas",
  { key: KEY, old: Argument.String("old"), value: Argument.String("new") },
  Effect.fnUntraced(function* ({ key, old, value }) {
    yield* run(compareAndSet(yield* bytesOf(key), yield* bytesOf(old), yield* bytesOf(value)))
  })
).pipe(Command.withDescription("Writes a new value if the key has the old one."))

/** Makes the operations that a line of a transaction names. */
const OPERATIONS: { readonly [verb: string]: typeof put | typeof get } = { put, get, del }

const operationsOf = Effect.fnUntraced(function* (lines: ReadonlyArray<string>) {
  const operations = []
  for (const line of lines) {
    const [verb = "", ...texts] = yield* wordsOf(line)
    const make = Object.hasOwn(OPERATIONS, verb) ? OPERATIONS[verb] : undefined
    if (make?.length !== texts.length) {
      return yield* usageError(`"${line}" is none of put KEY VALUE, get KEY, del KEY`)
    }
    const [key, value] = yield* Effect.forEach(texts, bytesOf)
    operations.push(...make(key!, value!).operations)
  }
  return operations
})

const lines = (name: string, description: string) =>
  Flag.String(name).pipe(Flag.atLeast(0), Flag.withDescription(description))

export const TXN = Command.make(
  "txn",
  {
    values: lines("if", "'KEY VALUE': the key has this value"),
    revisions: lines(
      "if-revision",
      "'KEY REVISION': this revision wrote the key; 0: there is no such key"
    ),
    operations: lines("then", "'put KEY VALUE', 'get KEY' or 'del KEY'"),
    otherwise: lines("else", "the same, for when a comparison does not hold")
  },
  Effect.fnUntraced(function* ({ values, revisions, operations, otherwise }) {
    const compare = []
    for (const line of values) {
      const [key, value, more] = yield* wordsOf(line)
      if (key === undefined || value === undefined || more !== undefined)
        return yield* usageError(`"${line}" is not KEY VALUE; quote what has spaces`)
      const test = { case: "value", value: yield* bytesOf(value) } as const
      compare.push({ key: yield* bytesOf(key), test })
    }
    for (const line of revisions) {
      const [key = "", text = "", more] = yield* wordsOf(line)
      if (more !== undefined) return yield* usageError(`"${line}" is not KEY and a revision`)
      const { revision, origin } = yield* revisionOf(text)
      const test = { case: "revision", value: revision } as const
      compare.push({ key: yield* bytesOf(key), test, origin })
    }
    const command = {
      compare,
      operations: yield* operationsOf(operations),
      otherwise: yield* operationsOf(otherwise)
    }
    yield* print(yield* submit(command), (result) =>
      Effect.zipWith(outcomeText(result), itemsText(result), (outcome, items) => [
        ...outcome,
        ...items
      ])
    )
  })
).pipe(Command.withDescription("Compares keys, then runs operations on several keys at once."))
