/** Publishes with `node client.ts TOPIC TEXT`, and subscribes with `node client.ts TOPIC`. */
import { Console, Effect, Stream } from "effect"
import { Paxos } from "quorate/paxos"
import { NodeGroup, runMain } from "quorate/platform-node"
import { publish, subscribe } from "./bus.ts"

const [topic = "news", text] = process.argv.slice(2)
const program =
  text === undefined
    ? subscribe(topic).pipe(
        Stream.runForEach(({ number, payload }) => Console.log(`${number} ${Buffer.from(payload)}`))
      )
    : Effect.flatMap(publish(topic, Buffer.from(text)), (number) => Console.log(`${number}`))

program.pipe(
  Effect.provide(Paxos.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)
