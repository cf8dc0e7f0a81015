/** Formats a check's options as source code, which the user can paste to reproduce a failure. */

/** A longer option value is printed as a variable name, so that the seed stays easy to find. */
const VALUE_CHARS_MAX = 240

/** Returns the last lines of a simulation report, with the options that run only the given seed. */
export const formatReproduction = (
  instruction: string,
  { seed: _, runs: __, ...options }: { readonly seed?: number; readonly runs?: number },
  seed: number
): ReadonlyArray<string> => formatOptions(instruction, { ...options, seed, runs: 1 })

/**
 * Returns the instruction, then the options as an object literal. An option that is not plain data,
 * such as the programs in `clients`, becomes a shorthand property.
 */
export const formatOptions = (instruction: string, options: object): ReadonlyArray<string> => {
  const variables: Array<string> = []
  const properties = listDefined(options).map(([name, value]) => {
    const source = toSource(value)
    if (source !== undefined && source.length <= VALUE_CHARS_MAX) return `${name}: ${source}`
    variables.push(`\`${name}\``)
    return name
  })
  const note = variables.length === 0 ? "" : ` Take ${variables.join(" and ")} from your test.`
  return [`${instruction}${note}`, `  { ${properties.join(", ")} }`]
}

const listDefined = (value: object) => Object.entries(value).filter(([, it]) => it !== undefined)

/** Returns `undefined` if the value contains a cycle or anything other than plain data. */
const toSource = (value: unknown, parents: ReadonlyArray<object> = []): string | undefined => {
  if (typeof value === "string") return JSON.stringify(value)
  if (typeof value === "bigint") return `${value}n`
  if (typeof value === "function" || typeof value === "symbol") return undefined
  if (typeof value !== "object" || value === null) return String(value)
  if (value instanceof Uint8Array) return `new Uint8Array([${value.join(", ")}])`
  const isArray = Array.isArray(value)
  const isPlain = isArray || Object.getPrototypeOf(value) === Object.prototype
  if (!isPlain || parents.includes(value)) return undefined
  const parts: Array<string> = []
  for (const [name, item] of isArray ? Object.entries(value) : listDefined(value)) {
    const source = toSource(item, [...parents, value])
    if (source === undefined) return undefined
    parts.push(isArray ? source : `${formatKey(name)}: ${source}`)
  }
  if (isArray) return `[${parts.join(", ")}]`
  return parts.length === 0 ? "{}" : `{ ${parts.join(", ")} }`
}

const formatKey = (name: string): string =>
  /^[a-z_$][\w$]*$/i.test(name) ? name : JSON.stringify(name)
