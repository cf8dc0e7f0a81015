/**
 * Encrypted links over real sockets: authentication, eavesdropping, tampering and impersonation.
 */
import { readFileSync, writeFileSync } from "node:fs"
import { connect, createServer, type Server } from "node:net"
import { join } from "node:path"
import { Cause, Effect, Exit, Layer, ManagedRuntime, Scope } from "effect"
import { describe, expect, it, onTestFinished } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Quorum } from "../../src/index.ts"
import { NodeGroup } from "../../src/platform-node/index.ts"
import type { Protocol } from "../../src/runtime/Service.ts"
import * as Replica from "../../src/runtime/server/Replica.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { runKeygen } from "../support/cli.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"
import { Nested } from "../support/protocols/nestedCalls.ts"

const NODES = [1, 2, 3, 4]
const TEXT = "a payload that cannot occur by chance"

/** Generates the keys and the group file for four nodes in Byzantine mode with `quorate keygen`. */
const keys = async (...more: ReadonlyArray<string>) => {
  const folder = join(makeTempDir(), "keys")
  const addresses = (await findFreePorts(NODES.length)).map((port) => `127.0.0.1:${port}`)
  const at = addresses.flatMap((address) => ["--address", address])
  const args = ["--group", "proven", "--nodes", "4", "--out", folder, ...at, ...more]
  expect(runKeygen(args)).toMatchObject({ code: 0 })
  const file = join(folder, "group.json")
  return { folder, file, addresses, config: JSON.parse(readFileSync(file, "utf8")) }
}
type Keys = Awaited<ReturnType<typeof keys>>

/** Writes a modified copy of the group file and returns its path. */
const otherFile = (config: object, change: object): string => {
  const file = join(makeTempDir(), "other.json")
  writeFileSync(file, JSON.stringify({ ...config, ...change }))
  return file
}

const start = async (
  made: Keys,
  id: number,
  file = made.file,
  protocol: Protocol<any, any> = Bracha
): Promise<void> => {
  const key = join(made.folder, `node-${id}.pem`)
  const member = NodeGroup.layerMember(file, id, { key })
  const scope = Scope.makeUnsafe()
  onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
  const layer = Replica.layer(protocol).pipe(Layer.provide(member))
  await Effect.runPromise(Layer.buildWithScope(layer, scope))
}
const startAll = async (made: Keys): Promise<void> => {
  for (const id of NODES) await start(made, id)
}

/** Returns a function that broadcasts a string and resolves to the result or the error message. */
const caller = (file: string, options?: NodeGroup.FileOptions) => {
  const layer = ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(file, options)))
  const runtime = ManagedRuntime.make(layer)
  onTestFinished(() => runtime.dispose())
  return async (text: string, timeoutMs = 300_000): Promise<string> => {
    const exit = await runtime.runPromiseExit(
      ReliableBroadcast.use((rb) =>
        rb.broadcast(
          { text },
          Quorum.matching((delivery) => delivery.text),
          { timeoutMs }
        )
      )
    )
    return Exit.isSuccess(exit) ? exit.value.text : String(Cause.squash(exit.cause))
  }
}

describe("a group with encrypted links", () => {
  it("serves a client with any key if the group file allows any client", async () => {
    const made = await keys("--clients", "any")
    await startAll(made)
    const call = caller(made.file)
    for (let i = 0; i < 20; i++) expect(await call(`${i}`)).toBe(`${i}`)
    const large = "x".repeat(300_000)
    expect(await call(large)).toBe(large)
  })

  it("serves listed clients and rejects all others", async () => {
    const made = await keys("--clients", "1")
    await startAll(made)
    expect(await caller(made.file, { key: join(made.folder, "client-1.pem") })(TEXT)).toBe(TEXT)
    const failure = await caller(made.file)(TEXT)
    expect(failure).toMatch(/unauthenticated/)
    expect(failure).toMatch(/unauthorized key \w+; use an authorized key/)
  })

  it("accepts calls from members even if it has a client allowlist", async () => {
    const made = await keys("--clients", "1")
    for (const id of NODES) await start(made, id, made.file, Nested)
    const key = join(made.folder, "client-1.pem")
    const client = Kv.layer.pipe(Layer.provide(NodeGroup.layerFile(made.file, { key })))
    const asked = Kv.use((kv) => kv.plain(1, { key: "" }, LONG_TIMEOUT)).pipe(
      Effect.provide(client)
    )
    expect((await Effect.runPromise(asked)).labels).toMatchObject({ seen: "1,2,3,4" })
  })

  it("rejects a client that uses plaintext links", async () => {
    const made = await keys()
    await startAll(made)
    const failure = await caller(otherFile(made.config, { security: "plaintext", clients: "any" }))(
      TEXT
    )
    expect(failure).toContain("the remote peer uses plaintext links, but this host uses encrypted")
  })

  it("rejects client calls that do not use a link", async () => {
    const made = await keys()
    await startAll(made)
    const failure = await caller(made.file, { transport: "unary" })(TEXT)
    expect(failure).toMatch(/this call did not use a link; use transport/)
  })
})

/** Starts a proxy that records all traffic in both directions. */
const listenBetween = async (target: string): Promise<{ address: string; seen: () => string }> => {
  const chunks: Array<Buffer> = []
  const [host, port] = target.split(":") as [string, string]
  const server: Server = createServer((near) => {
    const far = connect(Number(port), host)
    near.on("data", (chunk) => chunks.push(chunk) && far.write(chunk))
    far.on("data", (chunk) => chunks.push(chunk) && near.write(chunk))
    for (const [one, other] of [
      [near, far],
      [far, near]
    ] as const) {
      one.on("error", () => other.destroy())
      one.on("close", () => other.destroy())
    }
  })
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done))
  onTestFinished(() => void server.close())
  const bound = server.address() as { readonly port: number }
  return {
    address: `127.0.0.1:${bound.port}`,
    seen: () => Buffer.concat(chunks).toString("latin1")
  }
}

const moved = (made: Keys, addresses: ReadonlyArray<string>): string =>
  otherFile(made.config, {
    nodes: made.config.nodes.map((node: object, i: number) => ({ ...node, address: addresses[i] }))
  })

describe("an eavesdropper", () => {
  it("cannot read payloads on encrypted links", async () => {
    const made = await keys("--clients", "any")
    await startAll(made)
    const listeners = await Promise.all(made.addresses.map(listenBetween))
    const file = moved(
      made,
      listeners.map(({ address }) => address)
    )
    const call = caller(file)
    expect(await call(TEXT)).toBe(TEXT)
    expect(listeners.filter(({ seen }) => seen().includes(TEXT))).toEqual([])
    expect(listeners.some(({ seen }) => seen().length > 1_000)).toBe(true)
  })
})

describe("an on-path attacker who flips bits", () => {
  it("causes reconnections but cannot alter any result", async () => {
    const made = await keys("--clients", "any")
    await startAll(made)
    // Flip one bit per connection, at an offset after the HTTP/2 settings and the handshake.
    const proxies = await Promise.all(
      made.addresses.map((target, seed) =>
        FaultProxy.open({
          target,
          seed,
          draw: (random, connection) =>
            connection > 3 ? {} : { up: { flipAt: 900 + random.below(3000) } }
        })
      )
    )
    onTestFinished(async () => {
      for (const proxy of proxies) await proxy.close()
    })
    const call = caller(
      moved(
        made,
        proxies.map(({ address }) => address)
      )
    )
    for (let i = 0; i < 40; i++) {
      const text = `${i} `.padEnd(400, ".")
      expect(await call(text)).toBe(text)
    }
    expect(Math.max(...proxies.map(({ accepted }) => accepted))).toBeGreaterThan(1)
  })
})

describe("a host that impersonates a member", () => {
  it("is rejected if it has a different key", async () => {
    const [made, other] = [await keys(), await keys()]
    // The impostor uses the group's name and addresses, but its group file lists its own key.
    const forged = made.config.nodes.map((node: { readonly id: number }) =>
      node.id === 4 ? { ...node, key: other.config.nodes[3].key } : node
    )
    await start(other, 4, otherFile(made.config, { nodes: forged }))
    for (const id of [1, 2]) await start(made, id)
    const call = caller(made.file)
    // Nodes 1 and 2 would form a quorum if the impostor counted as node 4.
    expect(await call(TEXT, 1000)).toMatch(/has key .*, expected .*; check the node's address/)
    await start(made, 3)
    expect(await call(TEXT)).toBe(TEXT)
  })

  it("is rejected if it is a different member at that member's address", async () => {
    const made = await keys("--clients", "any")
    await startAll(made)
    const call = caller(moved(made, made.addresses.toReversed()))
    expect(await call(TEXT)).toMatch(/\[unauthenticated\].*host key mismatch: this address has key/)
  })
})
