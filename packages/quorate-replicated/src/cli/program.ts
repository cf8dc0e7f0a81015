/** The `quorate-replicated` command and its subcommands. */
import * as Command from "effect/cli/Command"
import {
  EXIT_CODES_HELP,
  makeClusterCommands,
  makeDebugCommand,
  withHelp
} from "../internal/cli.ts"
import { BACKUP, RESTORE } from "./backup.ts"
import { FINALIZE_UPGRADE } from "./finalizeUpgrade.ts"
import { RECOVER } from "./recover.ts"
import { STATE } from "./state.ts"

export const PROGRAM = Command.make("quorate-replicated").pipe(
  withHelp({
    summary: "Operate, inspect and recover a replicated service.",
    details: EXIT_CODES_HELP,
    examples: ["quorate-replicated bootstrap --help", "quorate-replicated state 10.0.0.1:7100"]
  }),
  Command.withSubcommands([
    ...makeClusterCommands("quorate-replicated"),
    FINALIZE_UPGRADE,
    STATE,
    BACKUP,
    RESTORE,
    RECOVER,
    makeDebugCommand("quorate-replicated")
  ])
)
