/** Constructors for flags and arguments, and parsers for their values. */

import * as Config from "effect/Config"
import * as Argument from "effect/cli/Argument"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { makeUsageError } from "./errors.ts"

/** A required positional argument. */
export const stringArgument = (name: string, description: string) =>
  Argument.String(name).pipe(Argument.withDescription(description))

/** A required flag. `metavar` stands for its value in the help. */
export const stringFlag = (name: string, metavar: string, description: string) =>
  Flag.String(name).pipe(Flag.withMetavar(metavar), Flag.withDescription(description))

/** A required flag whose value is an integer from `min` to `max`. */
export const integerFlag = (name: string, min: number, max: number, description: string) =>
  Flag.Int(name).pipe(
    Flag.withMetavar("N"),
    Flag.withDescription(description),
    Flag.filter(
      (value) => value >= min && value <= max,
      () => `an integer from ${min} to ${max}`
    )
  )

/** A flag without a value, which is `false` unless it is set. */
export const booleanFlag = (name: string, description: string) =>
  Flag.Boolean(name).pipe(Flag.withDefault(false), Flag.withDescription(description))

/** Makes a flag optional. Its value is `undefined` unless it is set. */
export const optional = <A>(flag: Flag.Flag<A>): Flag.Flag<A | undefined> =>
  flag.pipe(Flag.optional, Flag.map(Option.getOrUndefined))

const TLS_DESCRIPTIONS = {
  ca: "Trusted CA certificates in PEM format",
  cert: "TLS certificate in PEM format",
  "cert-key": "Private key of the TLS certificate"
}

/** An optional TLS file, which defaults to an environment variable. */
export const tlsFlag = (name: keyof typeof TLS_DESCRIPTIONS, variable: string) =>
  stringFlag(name, "FILE", `${TLS_DESCRIPTIONS[name]} (default: $${variable})`).pipe(
    Flag.withFallbackConfig(Config.String(variable)),
    optional
  )

const UNITS: { readonly [unit: string]: number } = { s: 1, m: 60, h: 3_600, d: 86_400 }

/** Parses a duration such as "30s" into seconds. */
export const parseSeconds = Effect.fnUntraced(function* (text: string) {
  const [, count, unit] = /^([1-9]\d{0,3})([smhd])$/.exec(text) ?? []
  if (count === undefined || unit === undefined)
    return yield* makeUsageError(
      `invalid duration "${text}": expected a value such as 30s, 5m, 2h or 7d`
    )
  return Number(count) * UNITS[unit]!
})
