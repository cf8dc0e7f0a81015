/** Binds a name, or looks it up. Usage: node client.ts KEY_FILE NAME [ADDRESS] */
import { Console, Effect } from "effect"
import { makePbftClient, Pbft } from "quorate/pbft"
import { NodeGroup, runMain } from "quorate/platform-node"
import { names } from "./names.ts"

const [key, name = "", address] = process.argv.slice(2)
const { submit, read } = makePbftClient(names, { timeout: "30 seconds" })
const call = address === undefined ? read({ name }) : submit({ name, address })

call.pipe(
  Effect.flatMap(({ address = "unbound" }) => Console.log(`${name}: ${address}`)),
  Effect.catchIf(
    ({ code }) => code === "permission_denied",
    () => Console.log(`${name}: permission denied`)
  ),
  Effect.provide(Pbft.layer),
  Effect.provide(NodeGroup.layerFile("keys/group.json", { key })),
  runMain
)
