/** Disperses a random value. Usage: node client.ts [BYTES] */
import { randomBytes } from "node:crypto"
import { Effect } from "effect"
import { Avid } from "quorate/blocks"
import { NodeGroup, runMain } from "quorate/platform-node"

const value = randomBytes(Number(process.argv[2] ?? 500_000))

Avid.use((avid) => avid.disperse({ data: value })).pipe(
  // A Byzantine dealer cannot split the nodes, but it can disperse a value of its own.
  Effect.flatMap(({ data }) =>
    value.equals(data)
      ? Effect.log(`the nodes reconstructed all ${data.length} bytes`)
      : Effect.fail(new Error("the dealer dispersed a different value"))
  ),
  Effect.provide(Avid.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
