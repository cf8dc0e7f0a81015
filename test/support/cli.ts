/** Runs the commands of `quorate` in the test's own process and captures their output. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import { QUORATE } from "../../apps/cli/quorate.ts"
import { runArgs, toExitCode } from "../../apps/lib/run.ts"

type Args = ReadonlyArray<string>

const capture = Effect.fnUntraced(function* (args: Args) {
  let [stdout, stderr] = ["", ""]
  const recorder: Console.Console = {
    ...console,
    log: (line) => void (stdout += `${line}\n`),
    error: (line) => void (stderr += `${line}\n`)
  }
  const code = yield* toExitCode(runArgs(QUORATE, args)).pipe(
    Effect.provideService(Console.Console, recorder)
  )
  return { code, stdout, stderr }
})

export const runQuorate = (args: Args) => Effect.runPromise(capture(args))

// These commands only access files, so they run synchronously.
export const runKeygen = (args: Args) => Effect.runSync(capture(["keygen", ...args]))
export const runRecover = (args: Args) => Effect.runSync(capture(["recover", ...args]))
export const runDiagram = (args: Args) => Effect.runSync(capture(["diagram", ...args]))
