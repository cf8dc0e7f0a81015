/**
 * Calls a cluster from a pod, and prints each operation as a line of JSON. It reads the variables
 * of a cluster's client. Usage: node load.ts pbft|kv
 */

import { setTimeout as sleep } from "node:timers/promises"
import { Layer, ManagedRuntime } from "effect"
import { StateMachine } from "quorate"
import { Paxos } from "quorate/paxos"
import * as Kv from "quorate/paxos/kv"
import { Pbft } from "quorate/pbft"
import { Cluster } from "quorate/platform-node"
import type { Operation } from "quorate/testing"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"

const CLIENTS = 2
const KEYS = 5
/** Each operation costs milliseconds at every node, because no pod runs long enough to warm up. */
const PAUSE_MS = 400

interface StoreClient {
  readonly read: (key: string) => Promise<string | undefined>
  readonly write: (key: string, value: string) => Promise<unknown>
}

const connectToPbft = (): StoreClient => {
  const { runPromise } = ManagedRuntime.make(Layer.provide(Pbft.layer, Cluster.layerClient()))
  const { get, put } = StateMachine.client(Store, Pbft)
  return {
    read: async (key) => (await runPromise(get({ key }))).value,
    write: (key, value) => runPromise(put({ key, value }))
  }
}

const connectToKv = (): StoreClient => {
  const cluster = Cluster.layerClient({ faults: "crash" })
  const { runPromise } = ManagedRuntime.make(Layer.provide(Paxos.layer, cluster))
  return {
    read: (key) => runPromise(Kv.readText(key)),
    write: (key, value) => runPromise(Kv.submit(Kv.put(key, value)))
  }
}

const store = process.argv[2] === "pbft" ? connectToPbft() : connectToKv()

/**
 * Returns the name, the input and the execution of a client's nth operation. A client reads each
 * key before it overwrites it, so that a write cannot hide the loss of the others.
 */
const getOperation = (client: number, n: number): [string, unknown, () => Promise<string>] => {
  const [key, value] = [`key-${Math.floor(n / 2) % KEYS}`, `${client}-${n}`]
  return n % 2 === 0
    ? ["read", key, async () => (await store.read(key)) ?? ""]
    : ["write", { [key]: value }, () => store.write(key, value).then(() => "")]
}

const runClient = async (client: number): Promise<never> => {
  for (let n = 0; ; n++) {
    const [name, input, execute] = getOperation(client, n)
    const beganMs = performance.now()
    const outcome = await execute().then(
      (output) => ({ kind: "ok", output }) as const,
      (error) => ({ kind: "unknown", error: String(error) }) as const
    )
    const operation: Operation = {
      client,
      name,
      input,
      beganMs,
      endedMs: performance.now(),
      outcome
    }
    console.log(JSON.stringify(operation))
    await sleep(PAUSE_MS)
  }
}
await Promise.all(Array.from({ length: CLIENTS }, (_, client) => runClient(client)))
