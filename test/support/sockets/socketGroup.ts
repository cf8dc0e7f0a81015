/**
 * Creates test groups that run in memory or on free ports, optionally over slow connections.
 */
import { Effect, Layer } from "effect"
import { onTestFinished } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import type { Prng } from "../../../src/base/prng.ts"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { openUnaryChannel } from "../../../src/platform-node/http2/unaryClient.ts"
import { Group, type GroupConfig } from "../../../src/runtime/group/Group.ts"
import type { Protocol } from "../../../src/runtime/Service.ts"
import { Member } from "../../../src/runtime/server/Member.ts"
import * as Replica from "../../../src/runtime/server/Replica.ts"
import {
  type MemoryNetwork,
  makeMemoryNetwork
} from "../../../src/runtime/transport/memoryTransport.ts"
import { Transport } from "../../../src/runtime/transport/Transport.ts"
import { type ConnectionFaults, FaultProxy } from "../../../tools/lib/faultProxy.ts"
import { findFreePorts } from "../processes/program.ts"

/**
 * `tcp` runs links without HTTP/2. With `unary`, clients make unary calls, and with `unary alone`,
 * members do too.
 */
export type NetworkKind = "memory" | "http2" | "tcp" | "unary" | "unary alone" | "slow lines"

/** A test group, with layers for its nodes and clients. */
export interface TestGroup {
  readonly config: GroupConfig
  /** The layer for nodes. */
  readonly layer: Layer.Layer<Group | Transport>
  /** The layer for clients. */
  readonly client: Layer.Layer<Group | Transport>
  /** Runs node `id` until the scope closes. The protocols must not require external services. */
  readonly node: (
    id: number,
    ...protocols: ReadonlyArray<Protocol<any, any>>
  ) => Layer.Layer<never, Replica.ReplicaError>
}

/** Gives each connection a random delay and bandwidth. */
const slow = (random: Prng): ConnectionFaults => ({
  up: { delayMs: random.below(6), bytesPerMs: 20 + random.below(200) },
  down: { delayMs: random.below(6), bytesPerMs: 20 + random.below(200) }
})

const makeTransport = async (
  kind: NetworkKind,
  { nodes }: GroupConfig,
  memory: MemoryNetwork
): Promise<Transport["Service"]> => {
  if (kind === "memory") return memory.transport
  // Shorten the shutdown grace period, because clients are often still connected when a test ends.
  const real = makeConnectTransport({ ...LIMITS, shutdownMs: 200 })
  if (kind !== "slow lines") return real
  const lines = new Map<string, FaultProxy>()
  onTestFinished(async () => {
    await Promise.all([...lines.values()].map((line) => line.close()))
  })
  for (const { address } of nodes) {
    lines.set(address, await FaultProxy.open({ target: address, draw: slow }))
  }
  return { ...real, dial: (to, events) => real.dial(lines.get(to)?.address ?? to, events) }
}

export const makeTestGroup = (
  kind: NetworkKind,
  shape: Partial<GroupConfig> & { readonly size: number },
  memory = makeMemoryNetwork()
): Effect.Effect<TestGroup> =>
  Effect.promise(async () => {
    const { size, ...rest } = shape
    const ports = await findFreePorts(size)
    const config: GroupConfig = {
      group: "demo",
      faults: "crash",
      durable: false,
      nodes: ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` })),
      ...(kind === "unary alone" && { transport: "unary" }),
      ...(kind === "tcp" && { transport: "tcp" }),
      ...rest
    }
    const transport = await makeTransport(kind, config, memory)
    const group = Layer.orDie(Group.layer(config))
    const layer = Layer.merge(group, Layer.succeed(Transport, transport))
    const client =
      kind === "unary" || kind === "unary alone"
        ? Layer.merge(group, Layer.succeed(Transport, { ...transport, openUnaryChannel }))
        : layer
    return {
      config,
      layer,
      client,
      node: (id, ...protocols) =>
        Layer.fresh(
          Replica.layer(...(protocols as ReadonlyArray<Protocol<any, never>>)).pipe(
            Layer.provide(Layer.succeed(Member, { id, disk: undefined, init: false })),
            Layer.provide(layer)
          )
        )
    }
  })
