/** `quorate-kv debug`: what a node can tell about itself, for a report of a bug. */
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { readDebug } from "#internal/platform-node"
import { ReportedError } from "./results.ts"

export const DEBUG = Command.make(
  "debug",
  {
    address: Argument.String("address").pipe(
      Argument.withDescription("what the node got as --metrics: a port, or HOST:PORT")
    )
  },
  ({ address }) =>
    Effect.tryPromise({
      try: () => readDebug(address),
      catch: (error) => (error as Error).message
    }).pipe(
      Effect.flatMap(Console.log),
      Effect.catch((message) => Effect.andThen(Console.error(message), new ReportedError()))
    )
).pipe(Command.withDescription("Prints what a node can tell about itself, for a report of a bug."))
