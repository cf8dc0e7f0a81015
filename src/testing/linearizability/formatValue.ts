/**
 * Formats plain data as canonical one-line text, such as `{key: "a", value: 1}`. The checkers treat
 * two values as equal if they format identically. As a result, `null`, `undefined` and an absent
 * property are all equal, and the order of an object's properties is ignored.
 */
import { toHex } from "../../base/bytes.ts"
import { Table } from "../../state/Table.ts"

/**
 * @param override returns custom text for an object, or `undefined` to use the default format
 * @throws TypeError for a function, a symbol, or a class instance without `toJSON`
 */
export const formatCanonical = (
  value: unknown,
  override: (value: object) => string | undefined = () => undefined
): string => {
  switch (typeof value) {
    case "undefined":
      return "null"
    case "string":
      return JSON.stringify(value)
    case "number":
    case "boolean":
      return String(value)
    case "bigint":
      return `${value}n`
    case "object":
      return value === null
        ? "null"
        : (override(value) ?? formatObject(value, (inner) => formatCanonical(inner, override)))
    default:
      throw new TypeError(`invalid value in a history: expected plain data, got a ${typeof value}`)
  }
}

/** Properties that protobuf-es adds to messages. */
const PROTOBUF_PROPERTIES = new Set(["$typeName", "$unknown"])

const formatObject = (value: object, textOf: (value: unknown) => string): string => {
  if (Array.isArray(value)) return `[${value.map(textOf).join(", ")}]`
  if (value instanceof Uint8Array) return `0x${toHex(value)}`
  if (value instanceof Set) return `Set [${[...value].map(textOf).join(", ")}]`
  if (value instanceof Map || value instanceof Table) {
    const pairs = [...value.entries()].map(([key, item]) => `${textOf(key)}: ${textOf(item)}`)
    return `${value instanceof Map ? "Map" : "Table"} {${pairs.join(", ")}}`
  }
  const { toJSON } = value as { readonly toJSON?: unknown }
  if (typeof toJSON === "function") return textOf(toJSON.call(value))
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype !== null && prototype !== Object.prototype) {
    const name = (value as { readonly constructor?: { readonly name?: unknown } }).constructor?.name
    throw new TypeError(
      `invalid value in a history: expected plain data, got an instance of ${String(name)}`
    )
  }
  const properties = Object.entries(value)
    .filter(([name, item]) => item !== undefined && item !== null && !PROTOBUF_PROPERTIES.has(name))
    .map(([name, item]) => `${formatKey(name)}: ${textOf(item)}`)
  return `{${properties.sort().join(", ")}}`
}

const formatKey = (name: string): string => (/^\w+$/.test(name) ? name : JSON.stringify(name))
