/**
 * The methods and lanes that a member lists in its hello, and the rules by which two members may
 * differ. Section 5 of docs/reference/wire-protocol.md specifies the text.
 */

/** The maximum length of the text, which has room for about a thousand methods. */
export const DEFINITIONS_LENGTH_MAX = 65_536

/** The options of each method and lane, by its full name. An option with its default is absent. */
export type Definitions = ReadonlyMap<string, ReadonlyMap<string, string>>

/** The option of a definition that every member must have. Its value is the reason. */
export const REQUIRED = "required"

export const formatDefinitions = (definitions: Definitions): string =>
  Array.from(definitions, ([name, options]) =>
    [name, ...Array.from(options, ([option, value]) => `${option}=${value}`)].join(" ")
  )
    .sort()
    .join("\n")

/** Accepts any text, because a peer gains nothing from a definition that no member has. */
export const parseDefinitions = (text: string): Definitions =>
  new Map(
    text.split("\n").map((line) => {
      const [name = "", ...options] = line.split(" ")
      return [name, new Map(options.map(parseOption))]
    })
  )

const parseOption = (text: string): [string, string] => {
  const [option = "", value = ""] = text.split("=")
  return [option, value]
}

/** A member, as errors name it, and the text in its hello. */
export type Definer = readonly [name: string, definitions: string]

const REQUIREMENTS: ReadonlyMap<string, string> = new Map([
  ["lanes", "a service with lanes must be the same on all members"],
  ["proofs", "all members must have a method that carries proofs"]
])

/** Describes the first difference that keeps two members from working together, if there is one. */
export const findConflict = (one: Definer, other: Definer): string | undefined => {
  if (one[1] === other[1]) return undefined
  const [first, second] = [parseDefinitions(one[1]), parseDefinitions(other[1])]
  for (const [name, options] of new Map([...second, ...first])) {
    const [a, b] = [first.get(name), second.get(name)]
    if (a === undefined || b === undefined) {
      const requirement = REQUIREMENTS.get(options.get(REQUIRED) ?? "")
      const [[has], [lacks]] = a === undefined ? [other, one] : [one, other]
      if (requirement !== undefined)
        return `${has} has ${name}, but ${lacks} lacks it; ${requirement}`
      continue
    }
    const option = [...a.keys(), ...b.keys()].find(
      (it) => it !== REQUIRED && a.get(it) !== b.get(it)
    )
    if (option === undefined) continue
    const format = ([member]: Definer, value: string | undefined) =>
      `${value === undefined ? `no "${option}"` : `${option}=${value}`} on ${member}`
    const values = `${format(one, a.get(option))}, but ${format(other, b.get(option))}`
    return `${name} has ${values}; keep its definition, and add a new method instead`
  }
  return undefined
}

/** Returns the full names of the phases that a peer has and this node lacks. */
export const listAddedPhases = (own: string, peer: string): ReadonlyArray<string> => {
  if (own === peer) return []
  const known = parseDefinitions(own)
  return [...parseDefinitions(peer)].flatMap(([name, options]) =>
    options.get("call") === "phase" && !known.has(name) ? [name] : []
  )
}
