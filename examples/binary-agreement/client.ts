/** Runs one agreement in which the listed nodes start with yes. Usage: node client.ts [ID...] */
import { Effect } from "effect"
import { BinaryAgreement } from "quorate/blocks"
import { NodeGroup, runMain } from "quorate/platform-node"

BinaryAgreement.use((group) => group.agree({ yes: process.argv.slice(2).map(Number) })).pipe(
  Effect.tap(({ yes }) => Effect.log(`the nodes decided ${yes ? "yes" : "no"}`)),
  Effect.provide(BinaryAgreement.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
