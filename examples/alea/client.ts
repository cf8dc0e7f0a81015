/** Adds 1 repeatedly, one call at a time. Usage: node client.ts COUNT */
import { Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { add } from "./counter.ts"
import { Alea } from "./gen/alea/v1/alea_quorate.ts"

Effect.replicateEffect(add(1), Number(process.argv[2] ?? 1)).pipe(
  Effect.flatMap((sums) => Effect.log(`the sum is ${sums.at(-1)}`)),
  Effect.provide(Alea.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
