/** Runs the commands of `quorate-replicated` in this process, and captures their output. */
import { AsyncLocalStorage } from "node:async_hooks"
import * as Effect from "effect/Effect"
import { captureProgram } from "../../../../test/support/cli.ts"
import { PROGRAM } from "../../src/cli/program.ts"

type Args = ReadonlyArray<string>

/** The program's source file, for tests that need a separate process. */
export const CLI = "packages/quorate-replicated/src/cli/main.ts"

/** The `state` command bypasses `Console`, because it needs backpressure and write errors. */
const streamed = new AsyncLocalStorage<Array<string>>()
const write = process.stdout.write.bind(process.stdout)
process.stdout.write = (text: string, ...rest: Array<any>): boolean => {
  const parts = streamed.getStore()
  if (parts === undefined) return write(text, ...rest)
  parts.push(text)
  rest.at(-1)?.()
  return true
}

export const runCommand = async (args: Args) => {
  const parts: Array<string> = []
  const result = await streamed.run(parts, () => Effect.runPromise(captureProgram(PROGRAM, args)))
  return { ...result, stdout: parts.join("") + result.stdout }
}

/** This command only accesses files, so it runs synchronously. */
export const runRecover = (args: Args) =>
  Effect.runSync(captureProgram(PROGRAM, ["recover", ...args]))
