/** Constructors for flags and arguments, and the flags that several programs share. */
import * as Config from "effect/Config"
import * as Argument from "effect/cli/Argument"
import * as Flag from "effect/cli/Flag"
import * as Option from "effect/Option"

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

/** An optional TLS file, which defaults to an environment variable if one is given. */
export const tlsFlag = (name: keyof typeof TLS_DESCRIPTIONS, variable?: string) => {
  const description = TLS_DESCRIPTIONS[name]
  if (variable === undefined) return optional(stringFlag(name, "FILE", description))
  return stringFlag(name, "FILE", `${description} (default: $${variable})`).pipe(
    Flag.withFallbackConfig(Config.String(variable)),
    optional
  )
}

/** The flags of every command that runs a node. */
export const NODE_FLAGS = {
  id: Flag.Int("id").pipe(Flag.withMetavar("N"), Flag.withDescription("This node's ID")),
  dataDir: stringFlag("data-dir", "DIR", "This node's data directory"),
  metrics: optional(
    stringFlag(
      "metrics",
      "[HOST:]PORT",
      "Serve /metrics, /healthz and /readyz at this address (default: disabled)"
    )
  )
}

export const INIT = booleanFlag("init", "Create the data directory on the node's first start")

export const CLIENT_CA = optional(
  stringFlag("client-ca", "FILE", "Require clients and peers to present a certificate from this CA")
)
