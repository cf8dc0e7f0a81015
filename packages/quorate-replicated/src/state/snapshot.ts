/** Copies drafts, which are proxies that stop working when their command returns. */

import { Table } from "quorate"
import { isDate, isPlainObject } from "quorate/internal"

/**
 * Returns a plain, deep copy of a draft or of any part of a state. A draft is valid only until its
 * command returns. The copy stays valid, and later changes to the draft do not affect it. You need
 * no copy to return a draft from a command, or to print it with `console.log`.
 *
 * The cost is proportional to the size of the value, except for a `Table`: its copy shares the
 * entries that the command has not written, which are immutable.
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
  const copied = table.copy()
  // Only the entries that differ from the frozen base can be mutable or contain drafts.
  for (const [entry] of table.diff(copied.base ?? new Table()))
    if (entry?.decoded !== undefined) copied.set(entry.key, copy(entry.value))
  return copied
}
