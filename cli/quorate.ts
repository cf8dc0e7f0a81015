/** The `quorate` command and its subcommands. */
import * as Command from "effect/cli/Command"
import { BACKUP } from "./backup.ts"
import { BENCH } from "./bench.ts"
import { CALLS } from "./calls.ts"
import { CLUSTER_COMMANDS } from "./cluster.ts"
import { DIAGRAM } from "./diagram.ts"
import { RECOVER } from "./recover.ts"
import { makeDebugCommand } from "./shared/debug.ts"
import { withHelp } from "./shared/help.ts"
import { KEYGEN } from "./shared/keygen.ts"
import { EXIT_CODES_HELP } from "./shared/run.ts"

export const QUORATE = Command.make("quorate").pipe(
  withHelp({
    summary: "Set up, measure, inspect and recover Quorate groups.",
    details: EXIT_CODES_HELP,
    examples: ["quorate keygen --help", "quorate debug 9464"]
  }),
  Command.withSubcommands([
    ...CLUSTER_COMMANDS,
    KEYGEN,
    CALLS,
    BENCH,
    BACKUP,
    RECOVER,
    DIAGRAM,
    makeDebugCommand("quorate")
  ])
)
