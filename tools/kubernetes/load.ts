/**
 * Calls a cluster from a pod, and prints each operation as a line of JSON. It reads the variables
 * of a cluster's client. Usage: node load.ts pbft|seats
 */

import { setTimeout as sleep } from "node:timers/promises"
import { Layer, ManagedRuntime } from "effect"
import { Cluster } from "quorate/platform-node"
import type { Operation } from "quorate/testing"
import { connect } from "quorate-replicated"
import { makeClient } from "../../apps/pbft/client.ts"
import { Pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import type { seats } from "../../examples/booking/seats.ts"

const CLIENTS = 2
const KEYS = 5
/** Each operation costs milliseconds at every node, because no pod runs long enough to warm up. */
const PAUSE_MS = 400

/** Returns the name, the input and the execution of a client's nth operation. */
type Workload = (client: number, n: number) => readonly [string, unknown, () => Promise<unknown>]

const WORKLOADS: Record<string, () => Workload> = {
  // Reads each key before it overwrites it, so that a write cannot hide the loss of the others.
  pbft: () => {
    const { runPromise } = ManagedRuntime.make(Layer.provide(Pbft.layer, Cluster.layerClient()))
    const { submit } = makeClient(store)
    return (client, n) => {
      const [key, value] = [`key-${Math.floor(n / 2) % KEYS}`, `${client}-${n}`]
      const read = () => runPromise(submit({ operation: { case: "get", value: key } }))
      const write = () => runPromise(submit({ operation: { case: "put", value: { key, value } } }))
      return n % 2 === 0
        ? ["read", key, async () => (await read()).value ?? ""]
        : ["write", { [key]: value }, () => write().then(() => "")]
    }
  },
  seats: () => {
    const { commands } = connect<typeof seats>({
      name: "seats",
      nodes: process.env["QUORATE_NODES"]!
    })
    return (client, n) => {
      const order = { seat: `${client}-${n}`, user: "ann" }
      // The checker cannot search over many unknown increments, so each waits for its result.
      return ["book", "", async () => (await commands.book(order, { timeoutMs: 600_000 })).number]
    }
  }
}

const workload = WORKLOADS[process.argv[2]!]!()
const runClient = async (client: number): Promise<never> => {
  for (let n = 0; ; n++) {
    const [name, input, execute] = workload(client, n)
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
