/**
 * The sequential specification of the key-value store in apps/paxos, for the linearizability
 * checker. It favors simplicity over speed: the state is the list of all changes ever made.
 */
import { create, type MessageInitShape } from "@bufbuild/protobuf"
import type { Model, Operation as Recorded } from "quorate/testing"
import {
  type Command,
  type Item,
  ItemSchema,
  type Operation,
  type OperationResponseSchema,
  type Range,
  type Result,
  Result_Outcome,
  ResultSchema
} from "../../gen/paxos/v1/store_pb.ts"

type Changes = ReadonlyArray<Item>

interface State {
  readonly revision: bigint
  readonly changes: Changes
  /** The store's logical clock for TTLs, which each `tick` operation advances by one second. */
  readonly seconds: number
  /** The second in which each key with a TTL expires. */
  readonly ends: ReadonlyArray<{ readonly key: Uint8Array; readonly second: number }>
}

/** Stands in for the real cluster ID, which depends on the first call and cannot be predicted. */
export const CLUSTER_ID = "0000000000001"
const getClusterId = (revision: bigint): string => (revision > 0n ? CLUSTER_ID : "")

const bytesEqual = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0

const latestPerKey = (changes: Changes): Changes =>
  changes
    .filter(({ key }, i) => !changes.slice(i + 1).some((later) => bytesEqual(later.key, key)))
    .filter(({ deleted }) => !deleted)
    .sort((a, b) => Buffer.compare(a.key, b.key))

const isInRange = ({ prefix, start, end }: Range, { key }: Item): boolean =>
  bytesEqual(key.subarray(0, prefix.length), prefix) &&
  Buffer.compare(key, start) >= 0 &&
  (end.length === 0 || Buffer.compare(key, end) < 0)

/** Truncates to `limit` items, but never splits the items of one revision. */
const applyLimit = (items: Changes, limit: number) => {
  const last = limit === 0 ? undefined : items[limit - 1]
  const taken = items.filter((item, i) => !last || i < limit || item.revision === last.revision)
  return { items: [...taken], more: taken.length < items.length }
}

const evaluate = (
  { revision, changes }: Pick<State, "revision" | "changes">,
  { operation: { case: kind, value } }: Operation
): MessageInitShape<typeof OperationResponseSchema> => {
  if (kind === "get")
    return { items: latestPerKey(changes).filter(({ key }) => bytesEqual(key, value)) }
  if (kind === "range") {
    const items = latestPerKey(changes).filter((item) => isInRange(value, item))
    return {
      items: items.slice(0, value.limit || undefined),
      more: items.length > value.limit && value.limit > 0
    }
  }
  if (kind !== "changes") return {}
  const { range, after, clusterId } = value
  if (after > 0n && clusterId !== getClusterId(revision)) return { compacted: true }
  const later = changes.filter(({ revision }) => revision > after)
  return applyLimit(
    range ? later.filter((item) => isInRange(range, item)) : later,
    range?.limit ?? 0
  )
}

const submit = ({ revision: before, changes, seconds, ends }: State, command: Command) => {
  const items = latestPerKey(changes)
  const comparesHold = command.compare.every(({ key, test, clusterId }) => {
    const item = items.find((one) => bytesEqual(one.key, key))
    if (test.case === "value") return item !== undefined && bytesEqual(item.value, test.value)
    return test.value === (item?.revision ?? 0n) && (item === undefined || clusterId === CLUSTER_ID)
  })
  const operations = comparesHold ? command.operations : command.otherwise
  const revision = before + 1n
  const advancesClock = operations.some(
    ({ operation: it }) => it.case === "tick" && it.value === seconds
  )
  const expiredKeys = ends
    .filter(({ second }) => advancesClock && second === seconds + 1)
    .map(({ key }) => key)
  const newChanges = operations.flatMap(({ operation: { case: kind, value } }) => {
    if (kind === "put" || kind === "putWithTtl") {
      const ttl = kind === "putWithTtl" && { ttlSeconds: value.ttlSeconds }
      return create(ItemSchema, { key: value.key, value: value.value, revision, ...ttl })
    }
    return (kind === "delete" ? [value] : kind === "tick" ? expiredKeys.sort(Buffer.compare) : [])
      .filter((key) => items.some((item) => bytesEqual(item.key, key)))
      .map((key) => create(ItemSchema, { key, revision, deleted: true }))
  })
  const newRevision = newChanges.length > 0 ? revision : before
  const output = create(ResultSchema, {
    outcome: comparesHold ? Result_Outcome.OK : Result_Outcome.COMPARE_FAILED,
    revision: newRevision,
    responses: operations.map((operation) => evaluate({ revision: before, changes }, operation))
  })
  const renewed = items.filter(({ key }) =>
    operations.some(({ operation: it }) => it.case === "renew" && bytesEqual(it.value, key))
  )
  const touched = [...renewed, ...newChanges]
  const expiring = latestPerKey(touched).filter(({ ttlSeconds }) => ttlSeconds > 0)
  const state = {
    revision: newRevision,
    changes: [...changes, ...newChanges],
    seconds: advancesClock ? seconds + 1 : seconds,
    ends: [
      ...ends.filter((end) => !touched.some(({ key }) => bytesEqual(key, end.key))),
      ...expiring.map(({ key, ttlSeconds }) => ({ key, second: seconds + 1 + ttlSeconds }))
    ]
  }
  return { state, output: { ...output, clusterId: getClusterId(newRevision) } }
}

const READS = ["get", "range", "changes"]

export const storeModel: Model<State> = {
  initial: { revision: 0n, changes: [], seconds: 0, ends: [] },
  operations: { submit },
  isRead: ({ input }) =>
    [...input.operations, ...input.otherwise].every(({ operation }) =>
      READS.includes(operation.case)
    )
}

/**
 * Returns a model that accepts the history if and only if {@link storeModel} does. A write with an
 * unknown outcome cannot have produced the revision of a completed put, and need not produce one
 * that nobody saw. Without these two rules, a dozen such writes exhaust the search.
 */
export const specializeModel = (history: ReadonlyArray<Recorded>): Model<State> => {
  const taken = new Set<bigint>()
  let last = 0n
  for (const { input, outcome } of history) {
    if (outcome.kind !== "ok") continue
    const { revision, outcome: code } = outcome.output as Result
    if (revision > last) last = revision
    const hasPut = (input as Command).operations.some((it) => it.operation.case === "put")
    if (hasPut && code === Result_Outcome.OK) taken.add(revision)
  }
  const prunedSubmit = (state: State, command: Command, { outcome }: Recorded) => {
    const step = submit(state, command)
    const { revision } = step.state
    const isPruned = revision > state.revision && (taken.has(revision) || revision > last)
    return isPruned && outcome.kind !== "ok" ? { state } : step
  }
  return { ...storeModel, operations: { submit: prunedSubmit } }
}
