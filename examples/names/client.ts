/** Binds a name, or looks it up. Usage: node client.ts KEY_FILE NAME [ADDRESS] */
import { Console, Effect } from "effect"
import { StateMachine } from "quorate"
import { Pbft } from "quorate/pbft"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Names } from "./gen/names/v1/names_pb.ts"

const [key, name = "", address] = process.argv.slice(2)
const { bind, resolve } = StateMachine.client(Names, Pbft, { timeout: "30 seconds" })
const call = address === undefined ? resolve({ name }) : bind({ name, address })

call.pipe(
  Effect.flatMap(({ address }) => Console.log(`${name}: ${address || "unbound"}`)),
  Effect.catchTag("ConnectError", ({ message }) => Console.log(`${name}: ${message}`)),
  Effect.provide(Pbft.layer),
  Effect.provide(NodeGroup.layerFile("keys/group.json", { key })),
  runMain
)
