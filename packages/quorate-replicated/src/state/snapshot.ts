/** Copies drafts, which are proxies that stop working when their command returns. */

import { Table } from "quorate"
import { type Cursor, isDate, isPlainObject } from "../internal/pure.ts"
import { isInState } from "./frozen.ts"

/**
 * Returns a plain, deep copy of a draft or of any part of a state. A draft is valid only until its
 * command returns. The copy stays valid, and later changes to the draft do not affect it. You need
 * no copy to return a draft from a command, or to print it with `console.log`.
 *
 * The cost is proportional to the size of the value, except for a `Table`, whose unchanged entries
 * are copied when you first read them.
 *
 * @throws RangeError if the value contains a cycle
 * @example
 * ```ts
 * import { replicated, snapshot } from "quorate-replicated"
 *
 * const shop = replicated({
 *   name: "shop",
 *   state: () => ({ cart: [] as Array<string> }),
 *   commands: {
 *     add: (state, item: string) => {
 *       const before = snapshot(state.cart)
 *       state.cart.push(item)
 *       return { before, after: state.cart }
 *     }
 *   }
 * })
 * ```
 */
export const snapshot = <Value>(value: Value): Value => copy(value) as Value

const copy = (value: unknown): unknown => {
  if (Array.isArray(value)) return Array.from(value, copy)
  if (isPlainObject(value))
    return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, copy(item)]))
  if (value instanceof Table) return copyTable(value)
  if (value instanceof Uint8Array) return new Uint8Array(value)
  return isDate(value) ? new Date(value) : value
}

const copyTable = (table: Table<unknown>): Table<unknown> => {
  // A draft tracks its copies, but a snapshot must not follow the draft's later changes.
  const hooks = table.swapDraftHooks(undefined)
  const copied = table.copy()
  table.swapDraftHooks(hooks)
  // Only the entries that differ from the frozen base can be mutable or contain drafts.
  for (const [entry] of table.diff(copied.getBase() ?? new Table()))
    if (entry?.decoded !== undefined) copied.set(entry.key, copy(entry.value))
  copyOnRead(copied)
  return copied
}

/** Makes the table replace each frozen or packed value with a mutable copy when it is read. */
const copyOnRead = (table: Table<unknown>): void => {
  const onRead = ({ key, value, decoded }: Cursor<unknown>): unknown => {
    const isMutable = decoded !== undefined && !isInState(value)
    if (isMutable || typeof value !== "object" || value === null) return value
    const copied = copy(value)
    table.set(key, copied)
    return copied
  }
  table.swapDraftHooks({ onRead, onCopy: copyOnRead })
}
