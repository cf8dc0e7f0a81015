/** The `quorate` command and its subcommands. */
import * as Command from "effect/cli/Command"
import { makeDebugCommand } from "../lib/debug.ts"
import { withHelp } from "../lib/help.ts"
import { EXIT_CODES_HELP } from "../lib/run.ts"
import { DIAGRAM } from "./diagram.ts"
import { KEYGEN } from "./keygen.ts"
import { RECOVER } from "./recover.ts"
import { BACKUP, RESTORE } from "./replicated/backup.ts"
import { BOOTSTRAP } from "./replicated/bootstrap.ts"
import { CLIENT_KEY } from "./replicated/clientKey.ts"
import { FINALIZE_UPGRADE } from "./replicated/finalizeUpgrade.ts"
import { REMOVE } from "./replicated/remove.ts"
import { STATE } from "./replicated/state.ts"

export const QUORATE = Command.make("quorate").pipe(
  withHelp({
    summary: "Set up, inspect and recover Quorate groups.",
    details: EXIT_CODES_HELP,
    examples: ["quorate keygen --help", "quorate state 10.0.0.1:7100"]
  }),
  Command.withSubcommands([
    KEYGEN,
    BOOTSTRAP,
    REMOVE,
    FINALIZE_UPGRADE,
    CLIENT_KEY,
    STATE,
    BACKUP,
    RESTORE,
    RECOVER,
    DIAGRAM,
    makeDebugCommand("quorate")
  ])
)
