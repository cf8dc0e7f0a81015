/** Declarations of command-line options, from which both parsing and `--help` are derived. */
import { parseArgs } from "node:util"
import { type FailUsage, makeIntegerParser, parseOrExit } from "../../../tools/lib/options.ts"

export interface Option<A> {
  readonly description: string
  /** The name of the option's value in the help. A flag has no value. */
  readonly placeholder?: string
  readonly fallback: A
  readonly parse: (text: string, name: string, usage: FailUsage) => A
}
export type Options<Values> = { readonly [Name in keyof Values]: Option<Values[Name]> }
export type ValuesOf<Specs> = Specs extends Options<infer Values> ? Values : never

export const flag = (description: string): Option<boolean> => ({
  description,
  fallback: false,
  parse: () => true
})

export const file = (description: string): Option<string | undefined> => ({
  description,
  placeholder: "FILE",
  fallback: undefined,
  parse: (text) => text
})

export const integer = <Fallback extends number | undefined>(
  description: string,
  fallback: Fallback,
  [min, max]: readonly [number, number]
): Option<number | Fallback> => ({
  description,
  placeholder: "N",
  fallback,
  parse: (text, name, usage) => makeIntegerParser(usage)(name, text, min, max)
})

export const choice = <const Name extends string, const Fallback extends Name | undefined>(
  description: string,
  fallback: Fallback,
  names: ReadonlyArray<Name>
): Option<Name | Fallback> => ({
  description: `${description}: ${names.join(", ")}`,
  placeholder: "NAME",
  fallback,
  parse: (text, name, usage) =>
    names.find((it) => it === text) ??
    usage(`invalid --${name} "${text}": expected one of ${names.join(", ")}`)
})

export const parseOptions = <Values>(
  specs: Options<Values>,
  args: ReadonlyArray<string>,
  usage: FailUsage
): Values => {
  const entries = Object.entries<Option<unknown>>(specs)
  const options = Object.fromEntries(
    entries.map(([name, it]) => [name, { type: it.placeholder ? "string" : "boolean" } as const])
  )
  const given = parseOrExit(usage, () => parseArgs({ args: [...args], options }))
  const values = entries.map(([name, { parse, fallback }]) => [
    name,
    given[name] === undefined ? fallback : parse(`${given[name]}`, name, usage)
  ])
  return Object.fromEntries(values)
}

export const formatOptions = (specs: Options<Record<string, unknown>>): string =>
  Object.entries(specs)
    .map(([name, { description, placeholder = "", fallback }]) => {
      const suffix = placeholder && fallback !== undefined ? ` (default: ${fallback})` : ""
      return `  ${`--${name} ${placeholder}`.padEnd(18)}${description}${suffix}`
    })
    .join("\n")
