/**
 * The key-value store that the group replicates: a sorted map, its revision, and its last changes.
 * Every node runs the same commands in the same order, so all of them are in the same state.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import { type Application, type ReadOnly, Table } from "quorate"
import {
  type Command,
  CommandSchema,
  type Compare,
  type Operation,
  Result_Outcome,
  ResultSchema
} from "../../../gen/paxos/v1/store_pb.ts"
import { charsOf, wrongWith } from "./commands.ts"
import { blockKey, gotBytes, lookUp, RANGE_ITEMS_MAX, sizeOf } from "./query.ts"
import { changed, denied, type Rules } from "./roles.ts"
import { keep, overdue, remove, renew } from "./ttl.ts"

/**
 * The store remembers the last changes of at least so many bytes: those of some seconds if it is
 * busy. It forgets a block at a time, which has 8 MiB at most.
 */
export const CHANGES_BYTES_MIN = 4 * 1_048_576
/**
 * Bytes of the items in a result, which then fits a message of 1 MiB. They are more than a command
 * may write, so an answer has room for any item, and for all changes of a revision.
 */
const RESULT_BYTES_MAX = 1_044_480
/** More revisions than a store can have lost with its last commands. */
export const LOST_MAX = 1e9
/** Keys and values are texts of `charsOf`. */
export interface State {
  /** Each command that changes something raises it by one, and `raise` by more. */
  revision: number
  /** Names the call that wrote revision 1, or the recovery since then. It is empty before. */
  origin: string
  readonly items: Table<Item>
  /** The size of `items`: at most the `stateBytesMax` of the group file. */
  bytes: number
  /** The changes of the last revisions, without a gap, in blocks with the keys of `blockKey`. */
  readonly changes: Table<ReadonlyArray<Change>>
  /** The size of `changes`. */
  changesBytes: number
  /** The store counts them: see ttl.ts. */
  seconds: number
  /** The temporary keys, in the order in which they go. */
  readonly temporary: Table<0>
  /** The rights of each user. Without rules everybody may do all. */
  rules?: Rules
}
interface Item {
  readonly value: string
  /** The one that wrote the value. */
  readonly revision: number
  /** A temporary key has so many seconds in all, and goes in the second `endsAt`. */
  readonly ttl?: number
  readonly endsAt?: number
}
export interface Change {
  readonly key: string
  /** `undefined`: the key was deleted. */
  readonly value: string | undefined
  readonly revision: number
  /** Only a temporary key has it: see {@link Item}. */
  readonly ttl?: number
}

export const initial = (): State => ({
  revision: 0,
  origin: "",
  items: new Table(),
  bytes: 0,
  changes: new Table(),
  changesBytes: 0,
  seconds: 0,
  temporary: new Table()
})

type Result = MessageInitShape<typeof ResultSchema>

/** Runs a command without mistakes: see `wrongWith`. */
export const apply = (
  state: State,
  command: Command,
  about: Omit<Application.About, "version">
): Result => {
  const refusal = denied(state.rules, command, about)
  if (refusal !== undefined) return { outcome: Result_Outcome.DENIED, denied: refusal }
  const short = putOne(state, command, about)
  if (short !== undefined) return short
  const branch = chosen(state, command)
  for (const { operation } of branch.operations) {
    if (operation.case === "raise") raise(state, Number(operation.value), about)
  }
  // No key is in two of them.
  const changes = branch.operations.flatMap(({ operation }) => changesOf(state, operation))
  const growth = changes.reduce((sum, change) => sum + growthOf(state, change), 0)
  // Commands that need no more room always run, so that one can delete.
  if (growth > 0 && state.bytes + growth > about.stateBytesMax) {
    return { outcome: Result_Outcome.FULL, revision: BigInt(state.revision) }
  }
  const result = answersOf(state, branch)
  if (result.outcome === Result_Outcome.TOO_LARGE) return result
  for (const { operation } of branch.operations) {
    if (operation.case === "renew") renew(state, charsOf(operation.value))
    if (operation.case === "second" && operation.value === state.seconds) state.seconds++
  }
  const rules = changed(state.rules, branch.operations, about)
  if (rules !== undefined) state.rules = rules
  if (changes.length === 0) return result
  raise(state, state.revision + 1, about)
  state.bytes += growth
  for (const change of changes) {
    if (change.value === undefined) remove(state, change.key)
    else keep(state, change)
  }
  remember(state, changes)
  return { ...result, revision: BigInt(state.revision), origin: state.origin }
}

const NO_ANSWER = [{}]
/** Most commands put one item. This takes half the time. `undefined`: it is no such command. */
const putOne = (
  state: State,
  { compare, operations }: Command,
  { stateBytesMax }: Pick<Application.About, "stateBytesMax">
): Result | undefined => {
  const [first] = operations
  if (first?.operation.case !== "put" || operations.length > 1 || compare.length > 0)
    return undefined
  const key = charsOf(first.operation.value.key)
  const value = charsOf(first.operation.value.value)
  const before = state.items.get(key)
  const growth = sizeOf(key, value) - (before === undefined ? 0 : sizeOf(key, before.value))
  const isFull = growth > 0 && state.bytes + growth > stateBytesMax
  if (before?.ttl !== undefined || state.revision === 0 || isFull) return undefined
  const revision = ++state.revision
  state.bytes += growth
  state.items.set(key, { value, revision })
  remember(state, [{ key, value, revision }])
  const { origin } = state
  return { outcome: Result_Outcome.DONE, revision: BigInt(revision), origin, answers: NO_ANSWER }
}

const raise = (state: State, revision: number, about: Pick<Application.About, "call">): void => {
  if (revision <= state.revision) return
  if (state.revision === 0) state.origin = originOf(about.call)
  state.revision = revision
}

/**
 * 48 random bits of the session, and the number of the call in it. The name of a call is the
 * session's id in hexadecimal, a slash, and that number.
 */
const originOf = (call: string): string => call.slice(32).replace("/", "")

/** Answers a command that writes nothing. */
export const read = (
  state: ReadOnly<State>,
  command: Command,
  by: Application.Caller
): Result | undefined => {
  const refusal = denied(state.rules, command, by)
  if (refusal !== undefined) return { outcome: Result_Outcome.DENIED, denied: refusal }
  const { until } = command
  // A node that has run nothing cannot tell whether it lags, or whether its store is a new one.
  if (state.revision === 0 && until > 0n) return undefined
  const result = answersOf(state, chosen(state, command))
  const { answers = [] } = result
  const found = answers.some(({ items = [], forgotten }) => items.length > 0 || forgotten)
  return found || state.revision >= until ? result : undefined
}

const answersOf = (
  state: ReadOnly<State>,
  { outcome, operations }: ReturnType<typeof chosen>
): Result => {
  const { origin } = state
  const revision = BigInt(state.revision)
  // Nobody expects that a `get` leaves out an item. A range may be cut, and says so.
  const got = operations.reduce((sum, { operation }) => sum + gotBytes(state, operation), 0)
  if (got > RESULT_BYTES_MAX) return { outcome: Result_Outcome.TOO_LARGE, revision, origin }
  const room = { bytes: RESULT_BYTES_MAX - got, rangeItems: RANGE_ITEMS_MAX }
  const answers = operations.map(({ operation }) => lookUp(state, operation, room))
  return { outcome, revision, origin, answers }
}

const chosen = (state: ReadOnly<State>, { compare, operations, otherwise }: Command) =>
  compare.every((comparison) => holds(state, comparison))
    ? { outcome: Result_Outcome.DONE, operations }
    : { outcome: Result_Outcome.OTHERWISE, operations: otherwise }

const holds = (state: ReadOnly<State>, { key, test, origin }: Compare): boolean => {
  const item = state.items.get(charsOf(key))
  if (test.case === "value") return item?.value === charsOf(test.value)
  if (item === undefined) return test.value === 0n
  return test.value === BigInt(item.revision) && origin === state.origin
}

const changesOf = (
  state: ReadOnly<State>,
  { case: kind, value: given }: Operation["operation"]
): ReadonlyArray<Change> => {
  const revision = state.revision + 1
  if (kind === "put" || kind === "temporary") {
    const ttl = kind === "temporary" && { ttl: given.ttlSeconds }
    return [{ key: charsOf(given.key), value: charsOf(given.value), revision, ...ttl }]
  }
  const isOver = kind === "second" && given === state.seconds
  const gone = kind === "delete" ? [charsOf(given)] : isOver ? overdue(state) : []
  return gone
    .filter((key) => state.items.has(key))
    .map((key) => ({ key, value: undefined, revision }))
}

const growthOf = ({ items }: ReadOnly<State>, { key, value, ttl }: Change): number => {
  const before = items.get(key)
  return takenBy(key, value, ttl) - takenBy(key, before?.value, before?.ttl)
}

/** A temporary key is in two tables. */
const takenBy = (key: string, value: string | undefined, ttl: number | undefined): number => {
  if (value === undefined) return 0
  return sizeOf(key, value) + (ttl === undefined ? 0 : sizeOf(key))
}

/** Forgets the oldest blocks if the others have enough. */
const remember = (state: State, changes: ReadonlyArray<Change>): void => {
  const key = blockKey(state.revision)
  const before = state.changes.get(key)
  state.changes.set(key, before === undefined ? changes : [...before, ...changes])
  state.changesBytes += sizeOfAll(changes)
  if (before !== undefined) return
  for (;;) {
    const [first] = state.changes.entries()
    // If the state was damaged, the count may be too high for ever.
    if (first === undefined) return
    const [oldest, block] = first
    const left = state.changesBytes - sizeOfAll(block)
    if (left < CHANGES_BYTES_MIN) return
    state.changes.delete(oldest)
    state.changesBytes = left
  }
}

const sizeOfAll = (changes: ReadonlyArray<Change>): number =>
  changes.reduce((sum, { key, value }) => sum + sizeOf(key, value), 0)

export const store: Application.Application<State, typeof CommandSchema, typeof ResultSchema> = {
  operation: CommandSchema,
  result: ResultSchema,
  initial,
  wrong: wrongWith,
  apply,
  read,
  gauges: ({ items }) => ({ quorate_kv_keys: items.size }),
  size: ({ bytes }) => bytes,
  // Clients may know later revisions of the store that was lost, and its locks had higher numbers.
  recovered: (state, name) => {
    if (state.revision === 0) return
    state.origin = name
    state.revision += LOST_MAX
  }
}
