#!/usr/bin/env node
/** The `pbft` command, which runs nodes, clients and Byzantine attackers. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import { Group } from "quorate"
import { ACCESS_FLAGS, layerClient } from "../../../cli/shared/connect.ts"
import { withHelp } from "../../../cli/shared/help.ts"
import { EXIT_CODES_HELP, runCli } from "../../../cli/shared/run.ts"
import { withAddresses } from "../../../src/base/withAddresses.ts"
import { Pbft } from "../protocol.ts"
import { ATTACK, SERVE } from "./serve.ts"
import { SHELL } from "./shell.ts"

const PbftClient = layerClient(Pbft.layer)

const STATUS = Command.make("status", {}, () =>
  Effect.gen(function* () {
    const { system, addresses } = yield* Group
    const pbft = yield* Pbft
    const lines = yield* Effect.forEach(
      system.members,
      (node) =>
        pbft.status(node, {}, { timeout: 2_000 }).pipe(
          Effect.map(({ view, primary, active, applied, stable }) => {
            const led = active ? `primary ${primary}` : `waiting for primary ${primary}`
            return `node ${node}: view ${view}, ${led}, slot ${applied}, checkpoint ${stable}`
          }),
          Effect.catch(() => Effect.succeed(`node ${node}: unknown (no reply)`))
        ),
      { concurrency: "unbounded" }
    )
    yield* Console.log(withAddresses(lines.join("\n"), addresses))
  })
).pipe(
  withHelp({
    summary: "Print each node's view, primary, applied slot and stable checkpoint.",
    examples: ["pbft status --group tmp/pbft/group.json"]
  })
)

Command.make("pbft").pipe(
  withHelp({
    summary: "Run PBFT, in which 3f + 1 nodes tolerate f Byzantine nodes.",
    details: EXIT_CODES_HELP,
    examples: ["npm run --silent pbft -- shell --group tmp/pbft/group.json"]
  }),
  Command.withSubcommands([
    SERVE,
    Command.provide(SHELL, PbftClient),
    Command.provide(STATUS, PbftClient),
    ATTACK
  ]),
  Command.withGlobalFlags(ACCESS_FLAGS),
  runCli
)
