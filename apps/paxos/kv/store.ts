/**
 * The key-value store that the group replicates: a sorted map, its revision, and its last changes.
 * Every node runs the same commands in the same order, so all of them are in the same state.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import { type ReadOnly, type StateMachine, Table } from "quorate"
import {
  type Command,
  CommandSchema,
  type Compare,
  type Operation,
  Result_Outcome,
  ResultSchema
} from "../../../gen/paxos/v1/store_pb.ts"
import { toLatin1, validateCommand } from "./commands.ts"
import { getBlockKey, getItemBytes, getRequiredBytes, RANGE_ITEMS_MAX, runQuery } from "./query.ts"
import { type AccessRules, applyRoleChanges, checkAccess } from "./roles.ts"
import { deleteItem, getExpiredKeys, putItem, renewTtl } from "./ttl.ts"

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
export const LOST_REVISIONS_MAX = 1e9
/** Keys and values are texts of `toLatin1`. */
export interface State {
  /** Each command that changes something raises it by one, and `bumpRevision` by more. */
  revision: number
  /** Names the call that wrote revision 1, or the recovery since then. It is empty before. */
  clusterId: string
  readonly items: Table<Item>
  /** The size of `items`: at most the `stateBytesMax` of the group file. */
  bytes: number
  /** The changes of the last revisions, without a gap, in blocks with the keys of `getBlockKey`. */
  readonly changes: Table<ReadonlyArray<Change>>
  /** The size of `changes`. */
  changesBytes: number
  /** The store counts them: see ttl.ts. */
  seconds: number
  /** The keys with a TTL, in the order in which they go. */
  readonly expiryIndex: Table<0>
  /** The rights of each user. Without rules everybody may do all. */
  rules?: AccessRules
}
interface Item {
  readonly value: string
  /** The one that wrote the value. */
  readonly revision: number
  /** A key with a TTL has so many seconds in all, and goes in the second `expiresAt`. */
  readonly ttl?: number
  readonly expiresAt?: number
}
export interface Change {
  readonly key: string
  /** `undefined`: the key was deleted. */
  readonly value: string | undefined
  readonly revision: number
  /** Only a key with a TTL has it: see {@link Item}. */
  readonly ttl?: number
}

export const initialState = (): State => ({
  revision: 0,
  clusterId: "",
  items: new Table(),
  bytes: 0,
  changes: new Table(),
  changesBytes: 0,
  seconds: 0,
  expiryIndex: new Table()
})

type Result = MessageInitShape<typeof ResultSchema>

/** Runs a command without mistakes: see `validateCommand`. */
export const apply = (
  state: State,
  command: Command,
  about: Omit<StateMachine.OperationContext, "version">
): Result => {
  const refusal = checkAccess(state.rules, command, about)
  if (refusal !== undefined) return { outcome: Result_Outcome.DENIED, denied: refusal }
  const short = trySinglePut(state, command, about)
  if (short !== undefined) return short
  const branch = chooseBranch(state, command)
  for (const { operation } of branch.operations) {
    if (operation.case === "bumpRevision") bumpRevision(state, Number(operation.value), about)
  }
  // No key is in two of them.
  const changes = branch.operations.flatMap(({ operation }) => computeChanges(state, operation))
  const growth = changes.reduce((sum, change) => sum + computeGrowth(state, change), 0)
  // Commands that need no more room always run, so that one can delete.
  if (growth > 0 && state.bytes + growth > about.stateBytesMax) {
    return { outcome: Result_Outcome.FULL, revision: BigInt(state.revision) }
  }
  const result = runQueries(state, branch)
  if (result.outcome === Result_Outcome.TOO_LARGE) return result
  for (const { operation } of branch.operations) {
    if (operation.case === "renew") renewTtl(state, toLatin1(operation.value))
    if (operation.case === "tick" && operation.value === state.seconds) state.seconds++
  }
  const rules = applyRoleChanges(state.rules, branch.operations, about)
  if (rules !== undefined) state.rules = rules
  if (changes.length === 0) return result
  bumpRevision(state, state.revision + 1, about)
  state.bytes += growth
  for (const change of changes) {
    if (change.value === undefined) deleteItem(state, change.key)
    else putItem(state, change)
  }
  appendHistory(state, changes)
  return { ...result, revision: BigInt(state.revision), clusterId: state.clusterId }
}

const EMPTY_RESPONSES = [{}]
/** Most commands put one item. This takes half the time. `undefined`: it is no such command. */
const trySinglePut = (
  state: State,
  { compare, operations }: Command,
  { stateBytesMax }: Pick<StateMachine.OperationContext, "stateBytesMax">
): Result | undefined => {
  const [first] = operations
  if (first?.operation.case !== "put" || operations.length > 1 || compare.length > 0)
    return undefined
  const key = toLatin1(first.operation.value.key)
  const value = toLatin1(first.operation.value.value)
  const before = state.items.get(key)
  const growth =
    getItemBytes(key, value) - (before === undefined ? 0 : getItemBytes(key, before.value))
  const isFull = growth > 0 && state.bytes + growth > stateBytesMax
  if (before?.ttl !== undefined || state.revision === 0 || isFull) return undefined
  const revision = ++state.revision
  state.bytes += growth
  state.items.set(key, { value, revision })
  appendHistory(state, [{ key, value, revision }])
  const { clusterId } = state
  return {
    outcome: Result_Outcome.OK,
    revision: BigInt(revision),
    clusterId,
    responses: EMPTY_RESPONSES
  }
}

const bumpRevision = (
  state: State,
  revision: number,
  about: Pick<StateMachine.OperationContext, "call">
): void => {
  if (revision <= state.revision) return
  if (state.revision === 0) state.clusterId = deriveClusterId(about.call)
  state.revision = revision
}

/**
 * 48 random bits of the session, and the number of the call in it. The name of a call is the
 * session's id in hexadecimal, a slash, and that number.
 */
const deriveClusterId = (call: string): string => call.slice(32).replace("/", "")

/** Answers a command that writes nothing. */
export const read = (
  state: ReadOnly<State>,
  command: Command,
  by: StateMachine.Caller
): Result | undefined => {
  const refusal = checkAccess(state.rules, command, by)
  if (refusal !== undefined) return { outcome: Result_Outcome.DENIED, denied: refusal }
  const { until } = command
  // A node that has run nothing cannot tell whether it lags, or whether its store is a new one.
  if (state.revision === 0 && until > 0n) return undefined
  const result = runQueries(state, chooseBranch(state, command))
  const { responses = [] } = result
  const found = responses.some(({ items = [], compacted }) => items.length > 0 || compacted)
  return found || state.revision >= until ? result : undefined
}

const runQueries = (
  state: ReadOnly<State>,
  { outcome, operations }: ReturnType<typeof chooseBranch>
): Result => {
  const { clusterId } = state
  const revision = BigInt(state.revision)
  // Nobody expects that a `get` leaves out an item. A range may be cut, and says so.
  const got = operations.reduce((sum, { operation }) => sum + getRequiredBytes(state, operation), 0)
  if (got > RESULT_BYTES_MAX) return { outcome: Result_Outcome.TOO_LARGE, revision, clusterId }
  const room = { bytes: RESULT_BYTES_MAX - got, rangeItems: RANGE_ITEMS_MAX }
  const responses = operations.map(({ operation }) => runQuery(state, operation, room))
  return { outcome, revision, clusterId, responses }
}

const chooseBranch = (state: ReadOnly<State>, { compare, operations, otherwise }: Command) =>
  compare.every((comparison) => isSatisfied(state, comparison))
    ? { outcome: Result_Outcome.OK, operations }
    : { outcome: Result_Outcome.COMPARE_FAILED, operations: otherwise }

const isSatisfied = (state: ReadOnly<State>, { key, test, clusterId }: Compare): boolean => {
  const item = state.items.get(toLatin1(key))
  if (test.case === "value") return item?.value === toLatin1(test.value)
  if (item === undefined) return test.value === 0n
  return test.value === BigInt(item.revision) && clusterId === state.clusterId
}

const computeChanges = (
  state: ReadOnly<State>,
  { case: kind, value: given }: Operation["operation"]
): ReadonlyArray<Change> => {
  const revision = state.revision + 1
  if (kind === "put" || kind === "putWithTtl") {
    const ttl = kind === "putWithTtl" && { ttl: given.ttlSeconds }
    return [{ key: toLatin1(given.key), value: toLatin1(given.value), revision, ...ttl }]
  }
  const isOver = kind === "tick" && given === state.seconds
  const gone = kind === "delete" ? [toLatin1(given)] : isOver ? getExpiredKeys(state) : []
  return gone
    .filter((key) => state.items.has(key))
    .map((key) => ({ key, value: undefined, revision }))
}

const computeGrowth = ({ items }: ReadOnly<State>, { key, value, ttl }: Change): number => {
  const before = items.get(key)
  return getStoredBytes(key, value, ttl) - getStoredBytes(key, before?.value, before?.ttl)
}

/** A key with a TTL is in two tables. */
const getStoredBytes = (
  key: string,
  value: string | undefined,
  ttl: number | undefined
): number => {
  if (value === undefined) return 0
  return getItemBytes(key, value) + (ttl === undefined ? 0 : getItemBytes(key))
}

/** Forgets the oldest blocks if the others have enough. */
const appendHistory = (state: State, changes: ReadonlyArray<Change>): void => {
  const key = getBlockKey(state.revision)
  const before = state.changes.get(key)
  state.changes.set(key, before === undefined ? changes : [...before, ...changes])
  state.changesBytes += getChangesBytes(changes)
  if (before !== undefined) return
  for (;;) {
    const [first] = state.changes.entries()
    // If the state was damaged, the count may be too high for ever.
    if (first === undefined) return
    const [oldest, block] = first
    const left = state.changesBytes - getChangesBytes(block)
    if (left < CHANGES_BYTES_MIN) return
    state.changes.delete(oldest)
    state.changesBytes = left
  }
}

const getChangesBytes = (changes: ReadonlyArray<Change>): number =>
  changes.reduce((sum, { key, value }) => sum + getItemBytes(key, value), 0)

export const store: StateMachine.StateMachine<State, typeof CommandSchema, typeof ResultSchema> = {
  operation: CommandSchema,
  result: ResultSchema,
  initial: initialState,
  validate: validateCommand,
  apply,
  read,
  gauges: ({ items }) => ({ quorate_kv_keys: items.size }),
  size: ({ bytes }) => bytes,
  // Clients may know later revisions of the store that was lost, and its locks had higher numbers.
  onRecovered: (state, name) => {
    if (state.revision === 0) return
    state.clusterId = name
    state.revision += LOST_REVISIONS_MAX
  }
}
