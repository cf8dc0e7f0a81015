/** Answers the operations that read the store. */
import type { MessageInitShape } from "@bufbuild/protobuf"
import type { ReadOnly } from "quorate"
import type {
  Changes,
  ItemSchema,
  Operation,
  OperationResponseSchema,
  Range
} from "../../../gen/paxos/v1/store_pb.ts"
import { fromLatin1, toLatin1 } from "./commands.ts"
import { getRolesBytes, listRoles } from "./roles.ts"
import type { Change, State } from "./store.ts"

type OperationResponse = MessageInitShape<typeof OperationResponseSchema>
type Item = MessageInitShape<typeof ItemSchema>

/**
 * The maximum number of items in all the ranges of one result. Encoding an item takes several
 * microseconds however small it is, so a limit on bytes alone would allow 250 ms per request.
 */
export const RANGE_ITEMS_MAX = 1_024
/**
 * A page of changes ends with the revision that reaches this many items. It is larger than a page
 * of a range, because a backup must keep up with the writers.
 */
export const CHANGES_ITEMS_MAX = 4_096

/** What ranges and changes may still add to a result. */
export interface ResultBudget {
  bytes: number
  rangeItems: number
}

/** The size of what an operation gets, which is never left out. */
export const getRequiredBytes = (
  { items, rules }: ReadOnly<State>,
  { case: kind, value }: Operation["operation"]
): number => {
  if (kind === "roles") return getRolesBytes(rules)
  if (kind !== "get") return 0
  const key = toLatin1(value)
  const item = items.get(key)
  return item === undefined ? 0 : getItemBytes(key, item.value)
}

/** An operation that writes has an empty answer. */
export const runQuery = (
  state: ReadOnly<State>,
  { case: kind, value }: Operation["operation"],
  room: ResultBudget
): OperationResponse => {
  if (kind === "range") {
    const page = takePage(
      scanRange(state, value),
      Math.min(value.limit || Infinity, room.rangeItems),
      room
    )
    room.rangeItems -= page.items.length
    return page
  }
  if (kind === "changes") return queryChanges(state, value, room)
  if (kind === "size") {
    const { items, bytes, seconds, expiryIndex } = state
    return { size: { keys: items.size, bytes, seconds, ttlKeys: expiryIndex.size } }
  }
  if (kind === "roles") return listRoles(state.rules)
  if (kind !== "get") return {}
  const key = toLatin1(value)
  const item = state.items.get(key)
  return item === undefined ? {} : { items: [toItem({ key, ...item })] }
}

/** Items stay together in an answer if one revision wrote them. An item is its last change. */
type RevisionGroup = ReadonlyArray<Change>

function* scanRange({ items }: ReadOnly<State>, range: Range): Generator<RevisionGroup> {
  const has = makeRangeFilter(range)
  const [, first] = [toLatin1(range.prefix), toLatin1(range.start)].sort()
  for (const [key, item] of items.entries(first)) {
    if (!has(key)) return
    yield [{ key, ...item }]
  }
}

const queryChanges = (
  state: ReadOnly<State>,
  wanted: Changes,
  room: ResultBudget
): OperationResponse => {
  const { range, after, clusterId } = wanted
  if (after > 0n && clusterId !== state.clusterId) return { compacted: true }
  if (after >= state.revision) return {}
  const [[, [oldest]] = ["", []]] = state.changes.entries()
  if (oldest === undefined || after + 1n < oldest.revision) return { compacted: true }
  const limit = Math.min(range?.limit || Infinity, CHANGES_ITEMS_MAX)
  return takePage(scanChanges(state, Number(after) + 1, range), limit, room)
}

function* scanChanges(
  { changes }: ReadOnly<State>,
  first: number,
  range: Range | undefined
): Generator<RevisionGroup> {
  const has = range === undefined ? () => true : makeRangeFilter(range)
  for (const [, block] of changes.entries(getBlockKey(first))) {
    const wanted = block.filter(({ key, revision }) => revision >= first && has(key))
    if (wanted.length > 0) yield* Map.groupBy(wanted, ({ revision }) => revision).values()
  }
}

const makeRangeFilter = (range: Range): ((key: string) => boolean) => {
  const prefix = toLatin1(range.prefix)
  const start = toLatin1(range.start)
  const end = toLatin1(range.end)
  return (key) => key.startsWith(prefix) && key >= start && (end === "" || key < end)
}

/** Takes the first groups, as long as they fit. */
const takePage = (groups: Iterable<RevisionGroup>, limit: number, room: ResultBudget) => {
  const items: Array<Item> = []
  for (const group of groups) {
    if (group.length === 0) continue
    const bytes = group.reduce((sum, { key, value }) => sum + getItemBytes(key, value), 0)
    if (bytes > room.bytes || items.length >= limit) return { items, more: true }
    room.bytes -= bytes
    items.push(...group.map(toItem))
  }
  return { items }
}

const toItem = ({ key, value, revision, ttl = 0 }: Change): Item => ({
  key: fromLatin1(key),
  value: fromLatin1(value ?? ""),
  revision: BigInt(revision),
  deleted: value === undefined,
  ttlSeconds: ttl
})

/** An item takes some bytes more than its key and value, here and in messages. */
const ITEM_BYTES = 32
export const getItemBytes = (key: string, value = ""): number =>
  ITEM_BYTES + key.length + value.length

/** The changes of so many revisions are kept together, which is faster than one by one. */
const BLOCK_REVISIONS = 16
/** The key of a revision's block. Texts of one length sort like their numbers. */
export const getBlockKey = (revision: number): string =>
  String(1_000_000_000_000_000 + Math.floor(revision / BLOCK_REVISIONS))
