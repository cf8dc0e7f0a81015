/**
 * Encrypted links over real sockets: authentication, eavesdropping, tampering and impersonation.
 */

import { readFileSync } from "node:fs"
import { connect, createServer, type Server } from "node:net"
import { Cause, Effect, Exit, Layer, ManagedRuntime } from "effect"
import { describe, expect, it, type MockInstance, onTestFinished, vi } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Group, Quorum, Transport } from "../../src/index.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { NodeGroup } from "../../src/platform-node/index.ts"
import { parseSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import { Replica } from "../../src/runtime/index.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { keygenWith } from "../support/cli.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { Nested } from "../support/protocols/nestedCalls.ts"
import { LargeBracha } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const TEXT = "a payload that cannot occur by chance"

/** Generates the keys and the group file for four nodes in Byzantine mode with `quorate keygen`. */
const makeGroup = (...flags: ReadonlyArray<string>): Promise<SocketGroup> =>
  SocketGroup.make({ size: 4, keys: keygenWith("--group", "proven", ...flags) })

const startAll = async (
  group: SocketGroup,
  protocol: Protocol<any, any> = Bracha
): Promise<void> => {
  for (const id of group.ids) await group.deploy(id, protocol)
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
          { policy: Quorum.matching((delivery) => delivery.text), timeout: timeoutMs }
        )
      )
    )
    return Exit.isSuccess(exit) ? exit.value.text : String(Cause.squash(exit.cause))
  }
}

describe("a group with encrypted links", () => {
  it("serves a client with any key if the group file allows any client", async () => {
    const group = await makeGroup("--clients", "any")
    await startAll(group, LargeBracha)
    const call = caller(group.groupFile)
    for (let i = 0; i < 20; i++) expect(await call(`${i}`)).toBe(`${i}`)
    const large = "x".repeat(300_000)
    expect(await call(large)).toBe(large)
  })

  it("serves listed clients and rejects all others", async () => {
    const group = await makeGroup("--clients", "1")
    await startAll(group)
    expect(await caller(group.groupFile, { key: group.keyFile("client-1") })(TEXT)).toBe(TEXT)
    const failure = await caller(group.groupFile)(TEXT)
    expect(failure).toMatch(/unauthenticated/)
    expect(failure).toMatch(/unauthorized key \w+; use an authorized key/)
  })

  it("accepts calls from members even if it has a client allowlist", async () => {
    const group = await makeGroup("--clients", "1")
    await startAll(group, Nested)
    const key = group.keyFile("client-1")
    const client = Kv.layer.pipe(Layer.provide(NodeGroup.layerFile(group.groupFile, { key })))
    const asked = Kv.use((kv) => kv.plain(1, { key: "" }, LONG_TIMEOUT)).pipe(
      Effect.provide(client)
    )
    expect((await Effect.runPromise(asked)).labels).toMatchObject({ seen: "1,2,3,4" })
  })

  it("rejects a client that uses plaintext links", async () => {
    const group = await makeGroup()
    await startAll(group)
    const failure = await caller(group.copyGroupFile({ security: "plaintext", clients: "any" }))(
      TEXT
    )
    expect(failure).toContain("the remote peer uses plaintext links, but this host uses encrypted")
  })

  it.each(["with", "without"])(
    "is explained to its client by plaintext nodes %s keys",
    async (has) => {
      const group = await makeGroup("--clients", "any")
      const { nodes: keyed } = group.config
      const nodes = has === "with" ? keyed : keyed.map(({ key: _, ...node }) => node)
      const groupFile = group.copyGroupFile({ security: "plaintext", nodes })
      for (const id of group.ids)
        await group.deploy(id, Bracha, { groupFile, ...(has === "without" && { key: undefined }) })
      const failure = await caller(group.groupFile)(TEXT)
      expect(failure).toContain(
        "the remote peer uses encrypted links, but this host uses plaintext"
      )
    }
  )

  it("is sent a client's last frames before that client may exit", async () => {
    const group = await makeGroup("--clients", "any")
    await startAll(group)
    const transport = makeConnectTransport()
    const closes: Array<MockInstance> = []
    // TLS closes the outer connection after it has written the link's last frame.
    const dial: typeof transport.dial = (...args) => {
      const connection = transport.dial(...args)
      closes.push(vi.spyOn(connection, "close"))
      return connection
    }
    const ports = Layer.merge(
      Layer.succeed(Group, group.parsed),
      Layer.succeed(Transport, { ...transport, dial })
    )
    await ReliableBroadcast.use((rb) =>
      rb.broadcast({ text: TEXT }, { policy: Quorum.all(), ...LONG_TIMEOUT })
    ).pipe(Effect.provide(Layer.provide(ReliableBroadcast.layer, ports)), Effect.runPromise)
    expect(closes.map(({ mock }) => mock.calls.length > 0)).toEqual([true, true, true, true])
  })

  it("does not start a node or a client whose signer cannot serve TLS", async () => {
    const group = await makeGroup("--clients", "any")
    const { publicKey, sign } = parseSigner(readFileSync(group.keyFile(1), "utf8"))!
    const signer = { publicKey, sign }
    const reason = /cannot encrypt links: TLS needs the private key, .* no exportPrivateKey/
    const node = Layer.provide(Replica.layer(Bracha), group.member(1, { signer }))
    await expect(group.run(1, node)).rejects.toThrow(reason)
    expect(() => group.makeGroupClient({ transport: { makeKey: () => signer } })).toThrow(reason)
  })
})

/** Starts a proxy that records all traffic in both directions. */
const listenBetween = async (target: string): Promise<{ address: string; seen: () => string }> => {
  const chunks: Array<Buffer> = []
  const [host, port] = target.split(":") as [string, string]
  const server: Server = createServer((near) => {
    const far = connect(Number(port), host)
    near.on("data", (chunk: Buffer) => chunks.push(chunk) && far.write(chunk))
    far.on("data", (chunk: Buffer) => chunks.push(chunk) && near.write(chunk))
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

const moved = (group: SocketGroup, addresses: ReadonlyArray<string>): string =>
  group.copyGroupFile({
    nodes: group.config.nodes.map((node, i) => ({ ...node, address: addresses[i]! }))
  })

describe("an eavesdropper", () => {
  it("cannot read payloads on encrypted links", async () => {
    const group = await makeGroup("--clients", "any")
    await startAll(group)
    const listeners = await Promise.all(group.addresses.map(listenBetween))
    const file = moved(
      group,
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
    const group = await makeGroup("--clients", "any")
    await startAll(group)
    // Flip one bit per connection, at an offset after the HTTP/2 settings and the handshake.
    const proxies = await Promise.all(
      group.addresses.map((target, seed) =>
        FaultProxy.open({
          target,
          seed,
          draw: (random, connection) =>
            connection > 3 ? {} : { up: { flipAt: 2_600 + random.below(3000) } }
        })
      )
    )
    onTestFinished(async () => {
      for (const proxy of proxies) await proxy.close()
    })
    const call = caller(
      moved(
        group,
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
    const [group, other] = [await makeGroup(), await makeGroup()]
    // The impostor uses the group's name and addresses, but its group file lists its own key.
    const forged = group.config.nodes.map((node) =>
      node.id === 4 ? { ...node, key: other.config.nodes[3]!.key! } : node
    )
    await other.deploy(4, Bracha, { groupFile: group.copyGroupFile({ nodes: forged }) })
    for (const id of [1, 2]) await group.deploy(id, Bracha)
    const call = caller(group.groupFile)
    // Nodes 1 and 2 would form a quorum if the impostor counted as node 4.
    expect(await call(TEXT, 1000)).toMatch(/has key .*, expected .*; check the node's address/)
    await group.deploy(3, Bracha)
    expect(await call(TEXT)).toBe(TEXT)
  })

  it("is rejected if it is a different member at that member's address", async () => {
    const group = await makeGroup("--clients", "any")
    await startAll(group)
    const call = caller(moved(group, group.addresses.toReversed()))
    expect(await call(TEXT)).toMatch(
      /\[unauthenticated\].*host key mismatch: .* address and key(?! in)/
    )
  })
})
