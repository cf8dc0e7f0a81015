/** Every node is behind its own proxy listener, through which both peers and clients connect. */
import { assert, describe, it } from "vitest"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { SECURITY_LEVELS } from "../../../src/wire/linkHello.ts"
import { eventually } from "../../support/eventually.ts"
import { makeAuthority } from "../../support/network/certificates.ts"
import { ConnectionRecorder, listen } from "../../support/network/connections.ts"
import { watchLinks } from "../../support/network/countLinks.ts"
import {
  type ConfigEdits,
  IDLE_1S,
  PROXIES,
  type ProxyName,
  RELOADABLE,
  StockProxy
} from "../../support/network/reverseProxies.ts"
import {
  type BroadcastGroupOptions,
  startBroadcastGroup
} from "../../support/sockets/broadcastGroup.ts"

/** The options for a node that is reachable only through a proxy. */
const BEHIND = { trustedProxies: ["127.0.0.1"] }

/** A message of this size spans several TLS records. */
const LARGE_BYTES = 60_000

/** Starts a group behind a proxy. Its links are encrypted, unless the options say otherwise. */
const proxied = async (
  name: ProxyName,
  changes: ConfigEdits = [],
  options: BroadcastGroupOptions = {}
) => {
  const proxy = await StockProxy.start(name, "between", { changes })
  const peerAddresses = proxy.addresses(7000)
  const addresses = proxy.addresses(7100)
  const group = await startBroadcastGroup({
    peerAddresses,
    addresses,
    member: BEHIND,
    security: "encrypted",
    ...options
  })
  return { proxy, group }
}
/** The number of links between four nodes, and from one client to them. */
const LINKS = 6 + 4

describe.each(PROXIES)("%s between the nodes", (name) => {
  it.each(SECURITY_LEVELS)("forwards calls over %s links", async (security) => {
    const client = (await proxied(name, [], { security })).group.client()
    await client.load(100)
    await client.load(2, { bytes: LARGE_BYTES })
  })

  it("closes only idle links, without failing any call", async () => {
    const links = watchLinks()
    const { group } = await proxied(name, IDLE_1S[name])
    const [busy, idle] = [group.client(), group.client()]
    await idle.call("here I am")
    await busy.loadUntil(() => links.ended >= 4)
    assert.strictEqual(links.ended, 4)
    await eventually(() => links.ended >= 4 + LINKS)
    await Promise.all([busy.load(20), idle.load(20)])
  })

  it("can restart under load without failing any call", async () => {
    const { proxy, group } = await proxied(name)
    const client = group.client()
    await client.load(20)
    let isBack = false
    const load = client.loadUntil(() => isBack)
    await proxy.restart()
    isBack = true
    await load
    await client.load(20)
  })
})

describe.each(RELOADABLE)("reloading %s", (name) => {
  it("replaces links under load without failing any call", async () => {
    const links = watchLinks()
    const { proxy, group } = await proxied(name)
    const client = group.client()
    await client.load(20)
    await proxy.reload()
    const startMs = performance.now()
    await client.loadUntil(() => links.ended >= LINKS)
    // The nodes must replace their links before the proxy would close the old connections.
    assert.isBelow(performance.now() - startMs, 9_000)
    await client.load(20)
  })

  it("notifies a dialer without closing its stream", async () => {
    const proxy = await StockProxy.start(name, "between")
    const [near, far] = [new ConnectionRecorder(), new ConnectionRecorder()]
    const transport = makeConnectTransport()
    await listen(transport, proxy.address(7101), () => far.events)
    const dialled = transport.dial(proxy.address(7001), near.events)
    dialled.send({ frame: Uint8Array.of(1) })
    await far.until(() => far.packets.length === 1)
    await proxy.reload()
    await near.until(() => near.departures.length > 0)
    dialled.send({ frame: Uint8Array.of(2) })
    await far.until(() => far.packets.length === 2)
    assert.deepEqual([near.departures.length, near.closes.length], [1, 0])
    dialled.close()
  })
})

describe.each(PROXIES)("%s between the members", (name) => {
  // Plaintext members call each phase's method, and encrypted members send TLS records to one.
  it.each(SECURITY_LEVELS)("forwards their %s unary calls", async (security) => {
    const { proxy, group } = await proxied(name, [], { transport: "unary", security })
    const client = group.client()
    await client.load(30)
    await client.load(2, { bytes: LARGE_BYTES })
    await proxy.restart()
    await client.load(30)
  })
})

describe.each(PROXIES)("a dialer through %s", (name) => {
  it("reports that the proxy cannot reach the node", async () => {
    const proxy = await StockProxy.start(name, "between")
    const near = new ConnectionRecorder()
    makeConnectTransport().dial(proxy.address(7001), near.events)
    await near.until(() => near.closes.length > 0)
    assert.match(near.closes[0]!, /a proxy returned HTTP status 50[23]: check that it can reach/)
  })
})

describe("nginx with its defaults", () => {
  it("closes links after one megabyte, without failing any call", async () => {
    const links = watchLinks()
    const { group } = await proxied("nginx", [["client_max_body_size 0;", ""]])
    const client = group.client()
    while (links.ended < LINKS) await client.load(20, { bytes: 20_000 })
    await client.load(20)
  })

  it.each(SECURITY_LEVELS)(
    "closes connections at its request limit, but no %s call fails",
    async (security) => {
      const edit = ["keepalive_requests 1000000000;", "keepalive_requests 50;"] as const
      const { group } = await proxied("nginx", [edit], { transport: "unary", security })
      // Encrypted members would send concurrent messages in one request.
      const [count, atOnce] = security === "encrypted" ? [30, 1] : [100, 16]
      await group.client().load(count, { atOnce })
    }
  )
})

it.each([
  ["streams", {}],
  ["unary calls", { transport: "unary" }]
] as const)(
  "haproxy terminates TLS around encrypted %s, with mutual TLS to the nodes",
  async (_, options) => {
    const authority = makeAuthority()
    const [front, node, proxy] = [authority.issue(), authority.issue(), authority.issue()]
    const haproxy = await StockProxy.start("haproxy", "secure", {
      files: {
        "front.pem": front.pem.cert,
        "front.pem.key": front.pem.key,
        "proxy.pem": proxy.pem.cert,
        "proxy.pem.key": proxy.pem.key,
        "ca.pem": authority.pem
      }
    })
    const tls = { ca: authority.file }
    const group = await startBroadcastGroup({
      ...options,
      security: "encrypted",
      peerAddresses: haproxy.addresses(7400),
      addresses: haproxy.addresses(7100),
      tls: { peers: true, clients: true },
      member: {
        ...BEHIND,
        tls,
        listenTls: { cert: node.cert, key: node.key, clientCa: authority.file }
      }
    })
    await group.client({ tls }).load(50)
  }
)
