/** `pbft members`: changes the members of the ledger as `quorate-kv members` does for the store. */
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { ACCESS_FLAGS } from "../../paxos/kv/cli/connect.ts"
import { MEMBERS, MembersClient, ServeCommand } from "../../paxos/kv/cli/members.ts"
import { runArgs } from "../../paxos/kv/cli/run.ts"

const PBFT = Command.make("pbft").pipe(
  Command.withSubcommands([Command.provide(MEMBERS, MembersClient)]),
  Command.withGlobalFlags(ACCESS_FLAGS)
)

/** @param args the command line from `members` on */
export const runMembers = (args: ReadonlyArray<string>) =>
  runArgs(PBFT, args).pipe(
    Effect.provideService(ServeCommand, "npm run --silent pbft -- serve --key FILE"),
    Effect.catch(exitWithError)
  )
const exitWithError = (error: { readonly _tag: string; readonly message: string }) =>
  Effect.sync(() => {
    // `ReportedError`: the user has read why.
    if (error._tag !== "ReportedError") console.error(`pbft: ${error.message}`)
    process.exitCode = error._tag === "UsageError" ? 2 : 1
  })
