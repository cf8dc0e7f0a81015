/** The `quorate` command and its subcommands. */
// biome-ignore-all lint/style/noRestrictedImports: the service commands are in their package
import * as Command from "effect/cli/Command"
import { BACKUP, RESTORE } from "../../packages/quorate-replicated/src/cli/backup.ts"
import { BOOTSTRAP } from "../../packages/quorate-replicated/src/cli/bootstrap.ts"
import { CLIENT_KEY } from "../../packages/quorate-replicated/src/cli/clientKey.ts"
import { FINALIZE_UPGRADE } from "../../packages/quorate-replicated/src/cli/finalizeUpgrade.ts"
import { REMOVE } from "../../packages/quorate-replicated/src/cli/remove.ts"
import { STATE } from "../../packages/quorate-replicated/src/cli/state.ts"
import { DIAGRAM } from "./diagram.ts"
import { KEYGEN } from "./keygen.ts"
import { RECOVER } from "./recover.ts"
import { makeDebugCommand } from "./shared/debug.ts"
import { withHelp } from "./shared/help.ts"
import { EXIT_CODES_HELP } from "./shared/run.ts"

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
