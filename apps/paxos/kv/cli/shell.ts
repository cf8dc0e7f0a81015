/** `quorate-kv shell`, which executes one store command per line. */
import * as Command from "effect/cli/Command"
import {
  makeShellRoot,
  runShell,
  type Terminal,
  withShellHelp
} from "../../../../cli/shared/shell.ts"
import { BINARY_HINT, OUTPUT_FLAGS } from "./encoding.ts"
import { GET_LINE, RANGE } from "./readCommands.ts"
import { STATUS } from "./status.ts"
import type { Tracer } from "./trace.ts"
import { CAS, DEL, PUT, TXN } from "./writeCommands.ts"

const STORE_COMMANDS = [GET_LINE, PUT, DEL, CAS, TXN, RANGE, STATUS]

interface Options {
  /** Adds the `trace` command of `quorate-kv demo`. */
  readonly tracer?: Tracer
  readonly suggestions?: string
  readonly terminal?: Terminal
}

export const runStoreShell = ({ tracer, ...options }: Options = {}) => {
  const summary = "Read and write the replicated key-value store."
  const root = makeShellRoot("quorate-kv", summary, "put greeting hello").pipe(
    Command.withSubcommands([...STORE_COMMANDS, ...(tracer ? [tracer.command] : [])]),
    Command.withGlobalFlags(OUTPUT_FLAGS)
  )
  return runShell(root, {
    ...options,
    title: "Quorate key-value shell",
    binaryHint: BINARY_HINT,
    onLine: (line) => tracer?.begin(line),
    untimed: ["trace"]
  })
}

export const SHELL = Command.make("shell", {}, () => runStoreShell()).pipe(
  withShellHelp("quorate-kv")
)
