/** Executes the store's read operations, and paginates results so that they fit in a message. */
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
import type { Change, State } from "./state.ts"

type OperationResponse = MessageInitShape<typeof OperationResponseSchema>
type Item = MessageInitShape<typeof ItemSchema>

/**
 * The maximum number of items in all the ranges of one result. Encoding an item takes several
 * microseconds however small it is, so a limit on bytes alone would allow 250 ms per request.
 */
export const RANGE_ITEMS_MAX = 1_024
/**
 * The item limit for a page of changes. A page may exceed it to complete its last revision. The
 * limit is higher than for a range, because a watch must consume changes faster than clients
 * produce them.
 */
export const CHANGES_ITEMS_MAX = 4_096

/** The space that remains in a result for ranges and changes. */
export interface ResultBudget {
  bytes: number
  rangeItems: number
}

/** Returns the size of a response that cannot be paginated, or 0 for other operations. */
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

/** Executes one operation and charges it to the budget. A write has an empty response. */
export const runQuery = (
  state: ReadOnly<State>,
  { case: kind, value }: Operation["operation"],
  budget: ResultBudget
): OperationResponse => {
  if (kind === "range") {
    const page = takePage(
      scanRange(state, value),
      Math.min(value.limit || Infinity, budget.rangeItems),
      budget
    )
    budget.rangeItems -= page.items.length
    return page
  }
  if (kind === "changes") return queryChanges(state, value, budget)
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

/** Changes from one revision, which are never split across pages. A range yields single items. */
type RevisionGroup = ReadonlyArray<Change>

function* scanRange({ items }: ReadOnly<State>, range: Range): Generator<RevisionGroup> {
  const isInRange = makeRangeFilter(range)
  const [, first] = [toLatin1(range.prefix), toLatin1(range.start)].sort()
  for (const [key, item] of items.entries(first)) {
    if (!isInRange(key)) return
    yield [{ key, ...item }]
  }
}

const queryChanges = (
  state: ReadOnly<State>,
  request: Changes,
  budget: ResultBudget
): OperationResponse => {
  const { range, after, clusterId } = request
  if (after > 0n && clusterId !== state.clusterId) return { compacted: true }
  if (after >= state.revision) return {}
  const [[oldest] = []] = listBlocks(state, 0)
  if (oldest === undefined || after + 1n < oldest.revision) return { compacted: true }
  const limit = Math.min(range?.limit || Infinity, CHANGES_ITEMS_MAX)
  return takePage(scanChanges(state, Number(after) + 1, range), limit, budget)
}

/** Yields the blocks of the history, starting with the first one that reaches a revision. */
function* listBlocks({ changes, openBlock }: ReadOnly<State>, revision: number) {
  for (const [, block] of changes.entries(getBlockKey(revision))) yield block
  yield openBlock
}

function* scanChanges(
  state: ReadOnly<State>,
  first: number,
  range: Range | undefined
): Generator<RevisionGroup> {
  const isInRange = range === undefined ? () => true : makeRangeFilter(range)
  for (const block of listBlocks(state, first)) {
    const matching = block.filter(({ key, revision }) => revision >= first && isInRange(key))
    if (matching.length > 0) yield* Map.groupBy(matching, ({ revision }) => revision).values()
  }
}

const makeRangeFilter = (range: Range): ((key: string) => boolean) => {
  const prefix = toLatin1(range.prefix)
  const start = toLatin1(range.start)
  const end = toLatin1(range.end)
  return (key) => key.startsWith(prefix) && key >= start && (end === "" || key < end)
}

/** Takes groups until the item limit is reached or the next group exceeds the byte budget. */
const takePage = (groups: Iterable<RevisionGroup>, limit: number, budget: ResultBudget) => {
  const items: Array<Item> = []
  for (const group of groups) {
    if (group.length === 0) continue
    const bytes = group.reduce((sum, { key, value }) => sum + getItemBytes(key, value), 0)
    if (bytes > budget.bytes || items.length >= limit) return { items, more: true }
    budget.bytes -= bytes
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

/** The overhead of an item beyond its key and value, both in memory and in messages. */
const ITEM_BYTES = 32
export const getItemBytes = (key: string, value = ""): number =>
  ITEM_BYTES + key.length + value.length

/** Returns the key of the block that ends at a revision. The fixed width sorts keys numerically. */
export const getBlockKey = (revision: number): string => String(1_000_000_000_000_000 + revision)
