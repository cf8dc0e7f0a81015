/** Adds the amounts concurrently. Usage: node client.ts AMOUNT... */
import { Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { add } from "./counter.ts"
import { Simplex } from "./gen/simplex/v1/simplex_quorate.ts"

const submit = (amount: string) =>
  add(Number(amount)).pipe(Effect.tap((sum) => Effect.log(`added ${amount}: the sum is ${sum}`)))

Effect.forEach(process.argv.slice(2), submit, { concurrency: "unbounded" }).pipe(
  Effect.provide(Simplex.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
