/** Starts a single node on a real port, and exposes its host binding to the test. */
import { Effect } from "effect"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { STOPPING } from "../../../src/replica/endpoint.ts"
import { type Group, parseGroup } from "../../../src/runtime/group/Group.ts"
import { Host } from "../../../src/runtime/server/host.ts"
import { HostBinding } from "../../../src/runtime/server/hostBinding.ts"
import type { Listener } from "../../../src/runtime/transport/Transport.ts"
import { findFreePorts } from "../processes/program.ts"
import { Kv, makeKv } from "../protocols/services.ts"

export interface TestNode {
  readonly binding: HostBinding
  readonly group: Group["Service"]
  readonly port: number
  readonly printed: ReadonlyArray<string>
  readonly stop: () => Promise<void>
}

/** Starts node 2 of a three-node group whose other nodes are not running. */
export const startNode = async (
  change: Partial<Limits> = {},
  { durable = false } = {}
): Promise<TestNode> => {
  const limits: Limits = { ...LIMITS, ...change }
  const ports = await findFreePorts(3)
  const nodes = ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` }))
  const group = parseGroup({ group: "demo", faults: "crash", durable, nodes }, "test")
  if (!("system" in group)) throw group
  const transport = makeConnectTransport({ ...LIMITS, shutdownMs: 200 })
  const printed: Array<string> = []
  const print = (_level: string, line: string) => void printed.push(line)
  const process = new Host({ limits, transport, name: "node 2", print })
  const binding = new HostBinding({
    host: process,
    group,
    self: 2,
    protocols: [makeKv().spec],
    limits,
    transport,
    wal: undefined,
    ports: { run: () => {}, interrupt: () => {}, halt: () => {} }
  })
  binding.node.boot()
  // Skip the startup barrier, at which the node would wait for its peers indefinitely.
  if (!durable) binding.node.core.begin()
  const listener: Listener = await Effect.runPromise(
    transport.listen(nodes[1]!.address, {
      accept: (connection) => process.accept(connection),
      services: [Kv.descriptor],
      unary: (_, done) => {
        done({ body: new Uint8Array(0), code: "not_ready" })
        return () => {}
      },
      exchangeHello: () => binding.node.makeHello(),
      onProtocolError: (remote, what) => process.onProtocolError(remote, what)
    })
  )
  binding.start()
  return {
    binding,
    group,
    port: ports[1]!,
    printed,
    stop: () => {
      binding.stop()
      process.close(STOPPING)
      return Effect.runPromise(listener.close)
    }
  }
}
