/** Assembles the `quorate-kv` command from its subcommands. */

import * as Command from "effect/cli/Command"
import { ACCESS_FLAGS, layerClient, layerGroup } from "../../../../cli/shared/connect.ts"
import { makeDebugCommand } from "../../../../cli/shared/debug.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { EXIT_CODES_HELP, runCli } from "../../../../cli/shared/run.ts"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { DEMO } from "./demo.ts"
import { BINARY_HINT, OUTPUT_FLAGS } from "./encoding.ts"
import { HOLD, LOCK } from "./lock.ts"
import { GET, RANGE, WATCH } from "./readCommands.ts"
import { ROLES } from "./roles.ts"
import { SERVE } from "./serve.ts"
import { SHELL } from "./shell.ts"
import { STATUS } from "./status.ts"
import { MOVE_LEADER } from "./transferLeadership.ts"
import { CAS, DEL, PUT, TXN } from "./writeCommands.ts"

const Client = layerClient(Paxos.layer, layerGroup({ faults: "crash" }))

export const KV = Command.make("quorate-kv").pipe(
  withHelp({
    summary: "Run and use a replicated key-value store.",
    details: EXIT_CODES_HELP,
    examples: ["quorate-kv demo", "quorate-kv put greeting hello --group group.json"]
  }),
  Command.withSubcommands([
    Command.provide(GET, Client),
    Command.provide(PUT, Client),
    Command.provide(DEL, Client),
    Command.provide(CAS, Client),
    Command.provide(TXN, Client),
    Command.provide(RANGE, Client),
    Command.provide(WATCH, Client),
    Command.provide(LOCK, Client),
    Command.provide(HOLD, Client),
    Command.provide(STATUS, Client),
    Command.provide(MOVE_LEADER, Client),
    Command.provide(ROLES, Client),
    Command.provide(SHELL, Client),
    SERVE,
    makeDebugCommand("quorate-kv"),
    DEMO
  ]),
  Command.withGlobalFlags([...ACCESS_FLAGS, ...OUTPUT_FLAGS])
)

export const main = (): void => runCli(KV, BINARY_HINT)
