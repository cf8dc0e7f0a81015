/** Runs the commands of `quorate` in the test's own process and captures their output. */

import * as Console from "effect/Console"
import type * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { QUORATE } from "../../cli/quorate.ts"
import { runArgs, toExitCode } from "../../cli/shared/run.ts"
import type { KeyGenerator } from "./groupFiles.ts"

type Args = ReadonlyArray<string>

/** Runs any command-line program, and returns its exit code and output. */
export const captureProgram = Effect.fnUntraced(function* <Name extends string, Input, Context, E>(
  program: Command.Command<Name, Input, Context, E, never>,
  args: Args
) {
  let [stdout, stderr] = ["", ""]
  const recorder: Console.Console = {
    ...console,
    log: (line) => void (stdout += `${line}\n`),
    error: (line) => void (stderr += `${line}\n`)
  }
  const code = yield* toExitCode(runArgs(program, args)).pipe(
    Effect.provideService(Console.Console, recorder)
  )
  return { code, stdout, stderr }
})

const capture = (args: Args) => captureProgram(QUORATE, args)

export const runQuorate = (args: Args) => Effect.runPromise(capture(args))

// These commands only access files, so they run synchronously.
export const runKeygen = (args: Args) => Effect.runSync(capture(["keygen", ...args]))
export const runRecover = (args: Args) => Effect.runSync(capture(["recover", ...args]))
export const runDiagram = (args: Args) => Effect.runSync(capture(["diagram", ...args]))

/** Returns a value for a test group's `keys` option that runs `quorate keygen` with `flags`. */
export const keygenWith =
  (...flags: Args): KeyGenerator =>
  (folder, addresses) => {
    const nodes = addresses.flatMap((address) => ["--address", address])
    const { code, stderr } = runKeygen([
      ...flags,
      "--nodes",
      `${addresses.length}`,
      ...nodes,
      "--out",
      folder
    ])
    if (code !== 0) throw new Error(`keygen exited with ${code}: ${stderr}`)
  }
