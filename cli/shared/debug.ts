/** The `debug` command of `quorate` and `quorate-kv`. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { CommandError } from "./errors.ts"
import { stringArgument } from "./flags.ts"
import { withHelp } from "./help.ts"

/** Fetches the debug page of a node, given its metrics address: `host:port`, or a local port. */
const readDebug = async (at: string): Promise<string> => {
  const address = /^\d+$/.test(at) ? `127.0.0.1:${at}` : at
  const response = await fetch(`http://${address}/debug`).catch(() => {
    const hint = "check that the node is running and that this is its metrics address"
    throw new Error(`failed to connect to ${address}; ${hint}`)
  })
  const text = await response.text()
  if (response.ok) return text
  throw new Error(`${address}: ${text.trim()}`)
}

export const makeDebugCommand = (program: string) =>
  Command.make(
    "debug",
    {
      address: stringArgument(
        "address",
        "The node's metrics address: HOST:PORT, or PORT on this machine"
      )
    },
    ({ address }) =>
      Effect.tryPromise({
        try: () => readDebug(address),
        catch: (error) => new CommandError((error as Error).message)
      }).pipe(Effect.flatMap((report) => Console.log(report.trimEnd())))
  ).pipe(
    withHelp({
      summary: "Print a node's diagnostics for a bug report.",
      details: `Run this command on the node's machine. The output contains versions, the group
configuration, recent log lines and metrics. It excludes keys, passwords and application data.`,
      examples: [`${program} debug 9464 > debug.txt`]
    })
  )
