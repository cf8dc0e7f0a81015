/** `pbft serve` and `pbft attack`, which run one node as a process. */

import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Cluster } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import type { Attack } from "quorate/testing"
import { UsageError } from "../../../cli/shared/errors.ts"
import { stringFlag } from "../../../cli/shared/flags.ts"
import { withHelp } from "../../../cli/shared/help.ts"
import {
  CLUSTER_SERVE_FLAGS,
  layerMember,
  resolveServeFlags,
  runNode,
  withServeHelp
} from "../../../cli/shared/serve.ts"
import { ledger } from "../ledger.ts"
import { pbft } from "../protocol.ts"
import { store } from "../store.ts"

export const APP = Flag.Literals("app", ["ledger", "store"]).pipe(
  Flag.withDefault("ledger"),
  Flag.withDescription("The replicated application")
)

const FLAGS = { ...CLUSTER_SERVE_FLAGS, app: APP }

/** @param attack a layer that makes the member Byzantine */
const serve = Effect.fnUntraced(function* (
  { app, ...options }: Command.Command.Config.Infer<typeof FLAGS>,
  attack?: AttackLayer
) {
  const protocol = app === "store" ? pbft(store) : pbft(ledger)
  const replica = Layer.provide(Replica.layer(protocol), attack ?? Layer.empty)
  const flags = yield* resolveServeFlags(options)
  if (flags === undefined) {
    const definition = { name: app, faults: "byzantine", durable: true } as const
    return yield* Layer.launch(Cluster.layer(replica, definition))
  }
  return yield* runNode(flags, Layer.provide(replica, layerMember(flags)))
})
type AttackLayer = ReturnType<typeof Attack.layer>

export const SERVE = Command.make("serve", FLAGS, (flags) => serve(flags)).pipe(
  withServeHelp("pbft", { hasCluster: true })
)

export const ATTACK = Command.make(
  "attack",
  {
    strategy: stringFlag(
      "strategy",
      "NAME",
      "The attack: silent, equivocate, censor, delay, forge or flood"
    ),
    ...FLAGS
  },
  Effect.fnUntraced(function* ({ strategy, ...flags }) {
    // Only this command needs the test kit, which is slow to load.
    const { ATTACKS } = yield* Effect.promise(() => import("./attacks.ts"))
    const testing = yield* Effect.promise(() => import("quorate/testing"))
    if (!Object.hasOwn(ATTACKS, strategy)) {
      const known = Object.keys(ATTACKS).join(", ")
      return yield* new UsageError(`unknown strategy "${strategy}": expected one of ${known}`)
    }
    const attack = ATTACKS[strategy]!
    yield* Console.error(
      `attack started: node ${flags.id ?? process.env["QUORATE_ID"]} ${attack.about}`
    )
    return yield* serve(flags, testing.Attack.layer(attack))
  })
).pipe(
  withHelp({
    summary: "Run a Byzantine node that attacks its group.",
    examples: ["pbft attack --strategy equivocate --id 1 --data-dir data-1"]
  })
)
