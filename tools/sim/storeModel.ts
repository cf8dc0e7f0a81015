/**
 * What the store of apps/paxos does, as slowly and simply as possible: the state has the list of
 * all changes that were ever made.
 */
import { create, type MessageInitShape } from "@bufbuild/protobuf"
import type { Model } from "quorate/testing"
import {
  type Command,
  type Item,
  ItemSchema,
  type Operation,
  type OperationResponseSchema,
  type Range,
  Result_Outcome,
  ResultSchema
} from "../../gen/paxos/v1/store_pb.ts"

type Changes = ReadonlyArray<Item>

interface State {
  readonly revision: bigint
  readonly changes: Changes
  /** That have passed, and the second in which each temporary key goes. */
  readonly seconds: number
  readonly ends: ReadonlyArray<{ readonly key: Uint8Array; readonly second: number }>
}

/** Of each store: the model does not know which call comes first. */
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

/** Items of one revision stay together. */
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
  // Nobody can tell whether changes stood where the store was raised before its first one.
  const first = changes[0]?.revision ?? revision + 1n
  if (after < revision && after + 1n < first) return { compacted: true }
  const later = changes.filter(({ revision }) => revision > after)
  return applyLimit(
    range ? later.filter((item) => isInRange(range, item)) : later,
    range?.limit ?? 0
  )
}

const submit = ({ revision: last, changes, seconds, ends }: State, command: Command) => {
  const items = latestPerKey(changes)
  const held = command.compare.every(({ key, test, clusterId }) => {
    const item = items.find((one) => bytesEqual(one.key, key))
    if (test.case === "value") return item !== undefined && bytesEqual(item.value, test.value)
    return test.value === (item?.revision ?? 0n) && (item === undefined || clusterId === CLUSTER_ID)
  })
  const operations = held ? command.operations : command.otherwise
  const raised = operations.flatMap(({ operation: it }) =>
    it.case === "bumpRevision" ? it.value : []
  )
  const before = [last, ...raised].reduce((a, b) => (a > b ? a : b))
  const revision = before + 1n
  const counts = operations.some(({ operation: it }) => it.case === "tick" && it.value === seconds)
  const over = ends.filter(({ second }) => counts && second === seconds + 1).map(({ key }) => key)
  const made = operations.flatMap(({ operation: { case: kind, value } }) => {
    if (kind === "put" || kind === "putWithTtl") {
      const ttl = kind === "putWithTtl" && { ttlSeconds: value.ttlSeconds }
      return create(ItemSchema, { key: value.key, value: value.value, revision, ...ttl })
    }
    return (kind === "delete" ? [value] : kind === "tick" ? over.sort(Buffer.compare) : [])
      .filter((key) => items.some((item) => bytesEqual(item.key, key)))
      .map((key) => create(ItemSchema, { key, revision, deleted: true }))
  })
  const now = made.length > 0 ? revision : before
  const output = create(ResultSchema, {
    outcome: held ? Result_Outcome.OK : Result_Outcome.COMPARE_FAILED,
    revision: now,
    responses: operations.map((operation) => evaluate({ revision: before, changes }, operation))
  })
  const renewed = items.filter(({ key }) =>
    operations.some(({ operation: it }) => it.case === "renew" && bytesEqual(it.value, key))
  )
  const touched = [...renewed, ...made]
  const begun = latestPerKey(touched).filter(({ ttlSeconds }) => ttlSeconds > 0)
  const state = {
    revision: now,
    changes: [...changes, ...made],
    seconds: counts ? seconds + 1 : seconds,
    ends: [
      ...ends.filter((end) => !touched.some(({ key }) => bytesEqual(key, end.key))),
      ...begun.map(({ key, ttlSeconds }) => ({ key, second: seconds + 1 + ttlSeconds }))
    ]
  }
  return { state, output: { ...output, clusterId: getClusterId(now) } }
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
