/** `quorate-kv`: the program of the key-value store. */
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { runMain } from "quorate/platform-node"
import { BACKUP, RESTORE } from "./backup.ts"
import { ACCESS_FLAGS, Client, Discover } from "./connect.ts"
import { DEBUG } from "./debug.ts"
import { DEMO } from "./demo.ts"
import { OUTPUT_FLAGS, validateArgs } from "./encoding.ts"
import { HOLD, LOCK } from "./lock.ts"
import { MEMBERS, MembersClient } from "./members.ts"
import { GET, RANGE, WATCH } from "./readCommands.ts"
import { ROLES } from "./roles.ts"
import { runArgs, UsageError } from "./run.ts"
import { REJOIN, SERVE } from "./serve.ts"
import { SHELL } from "./shell.ts"
import { STATUS } from "./status.ts"
import { MOVE_LEADER } from "./transferLeadership.ts"
import { CAS, DEL, PUT, TXN } from "./writeCommands.ts"

const KV = Command.make("quorate-kv").pipe(
  Command.withDescription("A replicated key-value store: its nodes, and its clients."),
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
    Command.provide(MEMBERS, MembersClient),
    Command.provide(ROLES, Layer.merge(Client, MembersClient)),
    Command.provide(BACKUP, Client),
    Command.provide(RESTORE, Client),
    Command.provide(SHELL, Client),
    SERVE,
    REJOIN,
    DEBUG,
    DEMO
  ]),
  Command.withGlobalFlags([...ACCESS_FLAGS, Discover, ...OUTPUT_FLAGS])
)

/** Ends the program: the exit code, and a line on standard error where nothing told why. */
const exitWith = (exitCode: number, message?: string) =>
  Effect.sync(() => {
    if (message !== undefined) console.error(message)
    process.exitCode = exitCode
  })

validateArgs(process.argv.slice(2)).pipe(
  Effect.mapError(({ message }) => new UsageError({ message })),
  Effect.flatMap((words) => runArgs(KV, words)),
  Effect.catchTags({
    ReportedError: () => exitWith(1),
    BackupError: ({ message }) => exitWith(1, message),
    AccessDeniedError: ({ message }) => exitWith(1, message),
    CompactedError: ({ message }) => exitWith(1, message),
    LeaderTransferError: ({ message }) => exitWith(1, message),
    ClusterStartError: ({ message }) => exitWith(1, message),
    UsageError: ({ message }) => exitWith(2, message)
  }),
  runMain
)
