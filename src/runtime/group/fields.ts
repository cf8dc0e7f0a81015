import { groupInvalid, shown } from "./errors.ts"

export type Fields = { readonly [key: string]: unknown }

export const isObject = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value)

/** Returns an object that has no other keys than these. @throws GroupInvalid */
export const fieldsOf = (value: unknown, where: string, known: ReadonlyArray<string>): Fields => {
  if (!isObject(value)) {
    const remedy = `write { ${known.map((key) => `"${key}": …`).join(", ")} }`
    throw groupInvalid(where, `${shown(value)} is no object`, remedy)
  }
  const unknown = Object.keys(value).find((key) => !known.includes(key))
  if (unknown === undefined) return value
  throw groupInvalid(where, `unknown key ${shown(unknown)}`, `known keys: ${known.join(", ")}`)
}
