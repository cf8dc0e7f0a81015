/**
 * Protects a state's byte arrays from the code that reads the state outside a command.
 *
 * JavaScript cannot freeze the elements of a byte array. A reader therefore sees each object or
 * array that contains byte arrays through a view, which copies a byte array on every access. A
 * table converts its values itself, so that its copies are protected too.
 *
 * Invariant: no byte array that a reader can reach shares its memory with a state.
 */
import { Table } from "quorate"
import { copyFields, INSPECT } from "../internal/pure.ts"
import { getView, holdsBytes, markView } from "./frozen.ts"
import { getProperty, LargeObject } from "./largeObject.ts"

/** Returns a frozen state, or a part of it, in the form that application code may read. */
export const toReaderView = <Value>(value: Value): Value => {
  if (!holdsBytes(value) || value instanceof Table) return value
  if (value instanceof Uint8Array) return new Uint8Array(value) as Value
  // Readers compare the parts of states by identity, so an unchanged part keeps its view.
  return getView(value as object, makeView) as Value
}

const makeView = (part: object): object => {
  const view: object = Array.isArray(part) ? [] : Object.create(null)
  for (const key of Array.isArray(part) ? part.keys() : Object.keys(part)) {
    const child = getProperty(part, key)
    if (child instanceof Uint8Array || child instanceof LargeObject) {
      const get = () => toReaderView(Reflect.get(part, key))
      Object.defineProperty(view, key, { get, enumerable: true })
    } else Reflect.set(view, key, toReaderView(child))
  }
  // Without this method, `console.log` would print each byte array as `[Getter]`.
  const inspect = () => (Array.isArray(view) ? [...view] : copyFields(view))
  markView(view, part)
  return Object.freeze(Object.defineProperty(view, INSPECT, { value: inspect }))
}
