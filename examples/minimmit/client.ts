/** Adds the amounts in order. Usage: node client.ts AMOUNT... */
import { Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { add } from "./counter.ts"
import { Minimmit } from "./gen/minimmit/v1/minimmit_quorate.ts"

Effect.gen(function* () {
  for (const amount of process.argv.slice(2))
    yield* Effect.log(`added ${amount}: the sum is ${yield* add(Number(amount))}`)
}).pipe(Effect.provide(Minimmit.layer), Effect.provide(NodeGroup.layerFile("group.json")), runMain)
