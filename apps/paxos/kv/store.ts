/**
 * The key-value store's state machine: a sorted map, a revision counter, and a bounded history of
 * recent changes for watches. Every node executes the same commands in the same order.
 *
 * A command is an atomic transaction. Its comparisons select one of two branches, and the branch's
 * reads see the state before its writes. All size limits are checked before any item is written.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import { Code, ConnectError } from "@connectrpc/connect"
import { type ReadOnly, StateMachine } from "quorate"
import {
  type Command,
  type Compare,
  type Operation,
  Result_Outcome,
  type ResultSchema,
  Store
} from "../../../gen/paxos/v1/store_pb.ts"
import { toLatin1, validateCommand } from "./commands.ts"
import { getBlockKey, getItemBytes, getRequiredBytes, RANGE_ITEMS_MAX, runQuery } from "./query.ts"
import { applyRoleChanges, checkAccess } from "./roles.ts"
import { type Change, initialState, type State } from "./state.ts"
import { deleteItem, getExpiredKeys, putItem, renewTtl } from "./ttl.ts"

/** The minimum size of the retained history, which covers a few seconds on a busy store. */
export const CHANGES_BYTES_MIN = 4 * 1_048_576
/** The number of changes that fill a history block. Blocks are faster than one entry each. */
const BLOCK_CHANGES = 16
/** A write of this size closes its block, because encoding a large block would pause the node. */
const SMALL_WRITE_BYTES = 1_024
/**
 * The maximum size of a result's items, chosen so that the result fits in a 1 MiB message. It
 * exceeds what a command may write, so a result can hold any item and all changes of a revision.
 */
const RESULT_BYTES_MAX = 1_044_480
/** An upper bound on the store's write rate. */
const REVISIONS_PER_MS_MAX = 1_000
/** An upper bound on the number of recent revisions that a disaster recovery can lose. */
export const LOST_REVISIONS_MAX = 1e9

type Result = MessageInitShape<typeof ResultSchema>

/** Executes a command that has passed `validateCommand`. */
export const apply = (
  state: State,
  command: Command,
  context: Omit<StateMachine.WriteContext, "setUntil">
): Result => {
  const denial = checkAccess(state.rules, command, context)
  if (denial !== undefined) return { outcome: Result_Outcome.DENIED, denied: denial }
  const fastResult = trySinglePut(state, command, context)
  if (fastResult !== undefined) return fastResult
  const branch = chooseBranch(state, command)
  // Validation guarantees that no key is written twice.
  const changes = branch.operations.flatMap(({ operation }) => computeChanges(state, operation))
  const growth = changes.reduce((sum, change) => sum + computeGrowth(state, change), 0)
  // A command that does not grow the store always runs, so that clients can free space.
  if (growth > 0 && state.bytes + growth > context.stateBytesMax) {
    return { outcome: Result_Outcome.FULL, revision: BigInt(state.revision) }
  }
  const result = runQueries(state, branch)
  if (result.outcome === Result_Outcome.TOO_LARGE) return result
  for (const { operation } of branch.operations) {
    if (operation.case === "renew") renewTtl(state, toLatin1(operation.value))
    if (operation.case === "tick" && operation.value === state.seconds) state.seconds++
  }
  const rules = applyRoleChanges(state.rules, branch.operations, context)
  if (rules !== undefined) state.rules = rules
  if (changes.length === 0) return result
  if (state.revision === 0) state.clusterId = deriveClusterId(context.call)
  state.revision++
  state.bytes += growth
  for (const change of changes) {
    if (change.value === undefined) deleteItem(state, change.key)
    else putItem(state, change)
  }
  appendHistory(state, changes)
  return { ...result, revision: BigInt(state.revision), clusterId: state.clusterId }
}

const EMPTY_RESPONSES = [{}]
/** A fast path that halves the cost of a single put. Returns `undefined` if it does not apply. */
const trySinglePut = (
  state: State,
  { compare, operations }: Command,
  { stateBytesMax }: Pick<StateMachine.WriteContext, "stateBytesMax">
): Result | undefined => {
  const first = operations[0]
  if (first?.operation.case !== "put" || operations.length > 1 || compare.length > 0)
    return undefined
  const key = toLatin1(first.operation.value.key)
  const value = toLatin1(first.operation.value.value)
  const previous = state.items.get(key)
  const growth =
    getItemBytes(key, value) - (previous === undefined ? 0 : getItemBytes(key, previous.value))
  const isFull = growth > 0 && state.bytes + growth > stateBytesMax
  if (previous?.ttl !== undefined || state.revision === 0 || isFull) return undefined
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

/**
 * Derives a store's ID from the call that first writes to it. A call ID consists of the client's
 * session ID in hexadecimal, a slash, and the call's index in that session. The result keeps 48
 * random bits of the session ID, and the index.
 */
const deriveClusterId = (call: string): string => call.slice(32).replaceAll("/", "")

/** Executes a read-only command. Returns `undefined` if a long poll must keep waiting. */
export const read = (
  state: ReadOnly<State>,
  command: Command,
  caller: StateMachine.Caller
): Result | undefined => {
  const denial = checkAccess(state.rules, command, caller)
  if (denial !== undefined) return { outcome: Result_Outcome.DENIED, denied: denial }
  const { until } = command
  // An empty store has no cluster ID yet, so this node cannot tell whether it is merely lagging or
  // the client's revision belongs to a different store. The poll waits for the first write.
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
  // A `get` must never omit its item, whereas a range can be truncated and marked with `more`.
  const required = operations.reduce(
    (sum, { operation }) => sum + getRequiredBytes(state, operation),
    0
  )
  if (required > RESULT_BYTES_MAX) return { outcome: Result_Outcome.TOO_LARGE, revision, clusterId }
  const budget = { bytes: RESULT_BYTES_MAX - required, rangeItems: RANGE_ITEMS_MAX }
  const responses = operations.map(({ operation }) => runQuery(state, operation, budget))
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
  { case: kind, value: operand }: Operation["operation"]
): ReadonlyArray<Change> => {
  const revision = state.revision + 1
  if (kind === "put" || kind === "putWithTtl") {
    const ttl = kind === "putWithTtl" && { ttl: operand.ttlSeconds }
    return [{ key: toLatin1(operand.key), value: toLatin1(operand.value), revision, ...ttl }]
  }
  const advancesClock = kind === "tick" && operand === state.seconds
  const deleted =
    kind === "delete" ? [toLatin1(operand)] : advancesClock ? getExpiredKeys(state) : []
  return deleted
    .filter((key) => state.items.has(key))
    .map((key) => ({ key, value: undefined, revision }))
}

const computeGrowth = ({ items }: ReadOnly<State>, { key, value, ttl }: Change): number => {
  const previous = items.get(key)
  return getStoredBytes(key, value, ttl) - getStoredBytes(key, previous?.value, previous?.ttl)
}

/** A key with a TTL is counted twice, because it also appears in the expiry index. */
const getStoredBytes = (
  key: string,
  value: string | undefined,
  ttl: number | undefined
): number => {
  if (value === undefined) return 0
  return getItemBytes(key, value) + (ttl === undefined ? 0 : getItemBytes(key))
}

/** Appends to the history, and drops old blocks as long as `CHANGES_BYTES_MIN` bytes remain. */
const appendHistory = (state: State, changes: ReadonlyArray<Change>): void => {
  const block = state.openBlock.concat(changes)
  const bytes = getChangesBytes(changes)
  const staysOpen = block.length < BLOCK_CHANGES && bytes < SMALL_WRITE_BYTES
  state.changesBytes += bytes
  state.openBlock = staysOpen ? block : []
  if (staysOpen) return
  state.changes.set(getBlockKey(state.revision), block)
  for (;;) {
    const [first] = state.changes.entries()
    // In a corrupt state, `changesBytes` may stay too high even when no block is left.
    if (first === undefined) return
    const [oldest, block] = first
    const remainingBytes = state.changesBytes - getChangesBytes(block)
    if (remainingBytes < CHANGES_BYTES_MIN) return
    state.changes.delete(oldest)
    state.changesBytes = remainingBytes
  }
}

const getChangesBytes = (changes: ReadonlyArray<Change>): number =>
  changes.reduce((sum, { key, value }) => sum + getItemBytes(key, value), 0)

const requireValid = (command: Command, reads: boolean): Command => {
  const error = validateCommand(command, reads)
  if (error !== undefined) throw new ConnectError(error, Code.InvalidArgument)
  return command
}

/**
 * Skips every revision that the lost store can have issued, because clients hold them as fencing
 * tokens. Revisions grow more slowly than `byClock`, so it exceeds them all, however old the state
 * is. If the state's revision is higher, the operator's clock is behind, and only the state helps.
 */
const onRecovered = (state: State, { name, timeMs }: StateMachine.Recovery): void => {
  const byClock = timeMs * REVISIONS_PER_MS_MAX
  state.revision = byClock > state.revision ? byClock : state.revision + LOST_REVISIONS_MAX
  state.clusterId = name
}

const execute: typeof apply = (state, command, context) =>
  apply(state, requireValid(command, false), context)

export const definition: StateMachine.Definition<typeof Store, State> = {
  initial: initialState,
  writes: { execute, write: execute },
  reads: { query: (state, command, caller) => read(state, requireValid(command, true), caller) },
  gauges: ({ items }) => ({ quorate_kv_keys: items.size }),
  size: ({ bytes }) => bytes,
  onRecovered
}

export const store = StateMachine.make(Store, definition)
