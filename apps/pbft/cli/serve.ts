/** `pbft serve` and `pbft attack`, which run one node as a process. */
import { writeFileSync } from "node:fs"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Telemetry } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { CommandLine } from "#internal/platform-node"
import { credentials, GroupFile } from "../../cli/shared/connect.ts"
import { tryCommand, UsageError } from "../../cli/shared/errors.ts"
import { CLIENT_CA, INIT, NODE_FLAGS, optional, stringFlag } from "../../cli/shared/flags.ts"
import { withHelp } from "../../cli/shared/help.ts"
import { exitWithParent, layerMetrics } from "../../cli/shared/serve.ts"
import { makeMembership } from "../../membership.ts"
import { ledger } from "../ledger.ts"
import { pbft } from "../protocol.ts"
import { store } from "../store.ts"

export const APP = Flag.Literals("app", ["ledger", "store"]).pipe(
  Flag.withDefault("ledger"),
  Flag.withDescription("The replicated application (default: ledger)")
)

const SERVER_FLAGS = {
  ...NODE_FLAGS,
  init: INIT,
  app: APP,
  events: optional(
    stringFlag("events", "FILE", 'Record events to this file for "quorate diagram" (default: off)')
  ),
  clientCa: CLIENT_CA
}
type ServerFlags = Command.Command.Config.Infer<typeof SERVER_FLAGS>

const { changes, onStart } = makeMembership()

const layerMember = Effect.fnUntraced(function* ({ id, dataDir, init, clientCa }: ServerFlags) {
  const { key, ...files } = yield* credentials
  const tls = CommandLine.toTlsOptions({ ...files, clientCa })
  const options = { dataDir, init, key, watch: true, onStart, ...tls }
  return NodeGroup.layerMember(yield* GroupFile, id, options)
})

/** Records the node's events and writes them to `file` when the node shuts down. */
const layerRecording = Effect.fnUntraced(function* (id: number, file: string) {
  const eventLog = new Telemetry.EventLog()
  const save = tryCommand(() => {
    const run = Telemetry.serializeRun({ title: `node ${id}`, events: eventLog.events() })
    writeFileSync(file, run, { mode: 0o600 })
  }, "pass another file to --events")
  // The first write detects an invalid path before the node starts.
  yield* Effect.acquireRelease(save, () => Effect.orDie(save))
  return Telemetry.layerEventLog(eventLog)
}, Layer.unwrap)

/** Runs a node until the process receives a signal. */
const serve = (
  { id, app, events, metrics }: ServerFlags,
  member: Effect.Success<ReturnType<typeof layerMember>>
) =>
  Replica.layer(app === "store" ? pbft(store) : pbft(ledger), changes).pipe(
    Layer.provide(member),
    Layer.provide(events === undefined ? Layer.empty : layerRecording(id, events)),
    Layer.provide(layerMetrics(metrics)),
    (node) => Effect.andThen(exitWithParent, Layer.launch(node))
  )

export const SERVE = Command.make("serve", SERVER_FLAGS, (flags) =>
  Effect.flatMap(layerMember(flags), (member) => serve(flags, member))
).pipe(
  withHelp({
    summary: "Run one node.",
    examples: ["pbft serve --group group.json --id 1 --key node-1.pem --data-dir data/1 --init"]
  })
)

export const ATTACK = Command.make(
  "attack",
  {
    strategy: stringFlag(
      "strategy",
      "NAME",
      "The attack: silent, equivocate, censor, delay, forge or flood"
    ),
    ...SERVER_FLAGS
  },
  Effect.fnUntraced(function* ({ strategy, ...flags }) {
    // Only this command needs the test kit, which is slow to load.
    const { ATTACKS } = yield* Effect.promise(() => import("./attacks.ts"))
    const { Attack } = yield* Effect.promise(() => import("quorate/testing"))
    if (!Object.hasOwn(ATTACKS, strategy)) {
      const known = Object.keys(ATTACKS).join(", ")
      return yield* new UsageError(`unknown strategy "${strategy}": expected one of ${known}`)
    }
    const attack = ATTACKS[strategy]!
    yield* Console.error(`attack started: node ${flags.id} ${attack.about}`)
    return yield* serve(flags, Layer.provideMerge(Attack.layer(attack), yield* layerMember(flags)))
  })
).pipe(
  withHelp({
    summary: "Run a Byzantine node that attacks its group.",
    examples: ["pbft attack --strategy equivocate --id 1 --key node-1.pem --data-dir data/1"]
  })
)
