/**
 * Protects a state's byte arrays from the code that reads the state outside a command.
 *
 * JavaScript cannot freeze the elements of a byte array. A reader therefore sees each object, array
 * or table that contains byte arrays through a view, which copies an array whenever it is accessed.
 *
 * Invariant: no byte array that a reader can reach shares its memory with a state.
 */
import { Table } from "quorate"
import { copyFields, INSPECT } from "quorate/internal"
import { getView, holdsBytes } from "./frozen.ts"

/** Returns a frozen state, or a part of it, in the form that application code may read. */
export const toReaderView = <Value>(value: Value): Value => {
  if (!holdsBytes(value)) return value
  if (value instanceof Uint8Array) return new Uint8Array(value) as Value
  // Readers compare the parts of states by identity, so an unchanged part keeps its view.
  return getView(value as object, makeView) as Value
}

const makeView = (part: object): object => {
  if (part instanceof Table) return protectEntries(part.copy().freeze())
  const view: object = Array.isArray(part) ? [] : Object.create(null)
  for (const key of Object.keys(part)) {
    const get = () => toReaderView(Reflect.get(part, key))
    Object.defineProperty(view, key, { get, enumerable: true })
  }
  // Without this method, `console.log` would print each value as `[Getter]`.
  const inspect = () => (Array.isArray(view) ? [...view] : copyFields(view))
  return Object.freeze(Object.defineProperty(view, INSPECT, { value: inspect }))
}

const protectEntries = (table: Table<unknown>): Table<unknown> => {
  table.draftHooks = { onRead: ({ value }) => toReaderView(value), onCopy: protectEntries }
  return table
}
