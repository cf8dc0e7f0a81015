/** The `quorate-replicated recover` command, for disaster recovery after permanent quorum loss. */
import * as Command from "effect/cli/Command"
import {
  ADDRESS_FLAG,
  recoverMember,
  SURVIVOR_HELP,
  stringFlag,
  toHandler,
  withHelp
} from "../internal/cli.ts"

export const RECOVER = Command.make(
  "recover",
  {
    dataDir: stringFlag("data-dir", "DIR", "The surviving replica's data directory"),
    out: stringFlag("out", "DIR", "The data directory to create"),
    address: ADDRESS_FLAG
  },
  toHandler(recoverMember)
).pipe(
  withHelp({
    summary: "Recover a replicated service after permanent quorum loss.",
    details: SURVIVOR_HELP,
    examples: ["quorate-replicated recover --data-dir data-2 --out data-new"]
  })
)
