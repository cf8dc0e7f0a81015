/** Verifies the `quorate-replicated` column of the access table in SECURITY.md. */
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { ConnectError, createClient, type Transport } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer } from "effect"
import { type Group, Transport as LinkTransport } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { WebGroup } from "quorate/platform-web"
import { replicated } from "quorate-replicated"
import { assert, it, onTestFinished } from "vitest"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { Cluster } from "../../../../gen/quorate/v1/cluster_pb.ts"
import { deriveKeys } from "../../../../src/platform-node/cluster/sharedSecret.ts"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import type { DialTls } from "../../../../src/platform-node/http2/tls.ts"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { readColumn } from "../../../../test/support/accessTable.ts"
import { LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { startBridge } from "../../../../test/support/network/bridge.ts"
import { getTestCertificate, makeAuthority } from "../../../../test/support/network/certificates.ts"
import { makeTempDir } from "../../../../test/support/processes/program.ts"
import { SocketGroup } from "../../../../test/support/sockets/socketGroup.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"
import { Inspection } from "../../src/gen/replicated/v1/inspection_pb.ts"
import { Replicas } from "../../src/gen/replicated/v1/replicated_pb.ts"

const HOST = "127.0.0.1"
const SECRET = "a long and unguessable secret"
/** A command's input, which is distinctive enough to be found in recorded traffic. */
const NOTE = "a confidential note"

const notes = replicated({
  name: "notes",
  state: () => ({ all: [] as Array<string> }),
  commands: { add: ({ all }, note: string) => all.push(note) }
})

/** For each way to secure a service: the start options, and valid and invalid credentials. */
const CREDENTIALS = {
  secret: () => ({
    options: { secret: SECRET },
    valid: { shared: deriveKeys(SECRET)[0]! },
    invalid: { shared: deriveKeys("a different secret of an attacker")[0]! }
  }),
  tls: () => {
    const { authority, certificate } = getTestCertificate()
    return {
      options: { tls: { ca: authority.file, cert: certificate.cert, key: certificate.key } },
      valid: { ca: authority.pem, ...certificate.pem },
      invalid: { ca: authority.pem, ...makeAuthority().issue([HOST]).pem }
    }
  }
}

/** Returns the actions that succeed. The calls have no timeout, so the rest must be denied. */
const listAllowed = async (transport: Transport, headers = {}): Promise<string> => {
  const request = { call: crypto.randomUUID(), name: "add", input: encodeState(NOTE), version: 1 }
  const tries = {
    read: async () => {
      for await (const _ of createClient(Inspection, transport).getState({}, { headers }));
    },
    write: async () => {
      const { responses } = await createClient(Replicas, transport).execute(
        { requests: [request] },
        { headers }
      )
      assert.equal(responses[0]?.outcome.case, "index")
    },
    administer: async () => {
      const client = createClient(Cluster, transport)
      const { cluster } = await client.getStatus({}, { headers })
      const step = { case: "change", value: "{}" } as const
      assert.match((await client.change({ cluster, step }, { headers })).error, /^invalid step/)
    }
  }
  const allowed: Array<string> = []
  for (const [name, attempt] of Object.entries(tries))
    await attempt().then(
      () => allowed.push(name),
      (error) => assert.instanceOf(error, ConnectError)
    )
  return allowed.join(", ") || "nothing"
}

/** Returns a cell on which several variants of a caller must agree. */
const agree = async (variants: ReadonlyArray<Promise<string>>): Promise<string> =>
  [...new Set(await Promise.all(variants))].join(" or ")

/** Returns "nothing" if the service closes a Quorate client's link without sending a packet. */
const listAllowedOverLink = (
  links: Layer.Layer<Group | LinkTransport, unknown>
): Promise<string> => {
  const { promise, resolve } = Promise.withResolvers<string>()
  const observers = { onPacket: () => resolve("handshake"), onClose: () => resolve("nothing") }
  const observed = Effect.map(LinkTransport, (transport): LinkTransport["Service"] => ({
    ...transport,
    dial: (address, events, key) => transport.dial(address, { ...events, ...observers }, key)
  }))
  const client = Paxos.layer.pipe(
    Layer.provide(Layer.effect(LinkTransport, observed)),
    Layer.provide(links)
  )
  const call = Paxos.use((paxos) => paxos.status({}, LONG_TIMEOUT))
  return Effect.raceFirst(
    Effect.promise(() => promise),
    call.pipe(Effect.as("call"), Effect.provide(client))
  ).pipe(Effect.runPromise)
}

/**
 * Returns what a TCP proxy gains from relaying a replica's calls. It searches the traffic for
 * plaintext, replays the traffic, and modifies later traffic.
 */
const listAllowedForProxy = async (port: number, tls: DialTls, countNotes: () => number) => {
  const recorded: Array<Array<Buffer>> = []
  let isTampering = false
  const dial = (): Socket => connect(port, HOST).on("error", () => {})
  const proxy = createServer((client) => {
    const [server, sent] = [dial(), [] as Array<Buffer>]
    recorded.push(sent)
    client.on("data", (chunk: Buffer) => {
      if (isTampering) chunk[chunk.length - 1]! ^= 1
      sent.push(chunk)
      server.write(chunk)
    })
    client.on("error", () => {}).on("close", () => server.destroy())
    server.on("close", () => client.destroy()).pipe(client)
  }).listen(0, HOST)
  onTestFinished(() => void proxy.close())
  await once(proxy, "listening")
  const connectThroughProxy = () =>
    makeRpcTransport(`${HOST}:${(proxy.address() as AddressInfo).port}`, tls)
  assert.equal(await listAllowed(connectThroughProxy()), "read, write, administer")
  if (Buffer.concat(recorded.flat()).includes(NOTE)) return "read"
  const before = countNotes()
  // Each replay must end with the replica closing the connection.
  for (const sent of recorded)
    await new Promise((closed) => dial().resume().on("close", closed).write(Buffer.concat(sent)))
  assert.equal(countNotes(), before)
  isTampering = true
  return listAllowed(connectThroughProxy())
}

it.each(["secret", "tls"] as const)(
  "a service with the %s option enforces the access table in SECURITY.md",
  async (kind) => {
    const { options, valid, invalid } = CREDENTIALS[kind]()
    // The service has no group file. This file lets Quorate clients dial its address with a key.
    const group = await SocketGroup.make({ size: 1, f: 0, keys: true })
    group.update({ clients: [group.makeKey("listed")], operators: [group.makeKey("operator")] })
    const address = group.address(1)
    const dataDir = makeTempDir()
    const node = await notes.start({ nodes: address, dataDir, logger: SILENT, ...options })
    onTestFinished(() => node.stop())
    const withoutCredentials = (headers = {}) =>
      agree(
        [
          createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "1.1" }),
          makeRpcTransport(address, undefined),
          makeRpcTransport(address, { ca: getTestCertificate().authority.pem })
        ].map((transport) => listAllowed(transport, headers))
      )
    const overLink = (name?: string) =>
      listAllowedOverLink(
        NodeGroup.layerFile(group.groupFile, { key: name && group.keyFile(name) })
      )
    const { url } = await startBridge(group)
    const inBrowser = (key?: string) =>
      listAllowedOverLink(WebGroup.layer(group.config, { url, key }))
    // A service has no mounted routes, so a router could only forward requests to the port.
    const throughRouter = (token: string) =>
      withoutCredentials({ authorization: `Bearer ${token}` })
    const standardClient = await withoutCredentials()
    const found = {
      "Anyone with network access, without a key": standardClient,
      "Anyone with network access, with an unlisted key": await agree([
        listAllowed(makeRpcTransport(address, invalid)),
        overLink()
      ]),
      "An on-path attacker, such as a proxy or a malicious bridge": await listAllowedForProxy(
        Number(address.split(":")[1]),
        valid,
        () => node.state.all.length
      ),
      "A listed client": await overLink("listed"),
      "An operator": await overLink("operator"),
      "A member or replica": await listAllowed(makeRpcTransport(address, valid)),
      'Any client with a key, if the file has `"clients": "any"`': await overLink(),
      'A standard gRPC or Connect client, if the file also has `"allowAnonymous": true`':
        standardClient,
      'A standard client on a node\'s port, if the file has `"allowAnonymous": "mounted"`':
        standardClient,
      "A caller that a mounted router's interceptors accept": await throughRouter("valid"),
      "A caller that a mounted router's interceptors reject": await throughRouter("invalid"),
      "A browser client with a listed key": await inBrowser(
        readFileSync(group.keyFile("listed"), "utf8")
      ),
      "A browser client with an unlisted key": await inBrowser(),
      "A web page from another origin, even in an open group": await withoutCredentials({
        origin: "https://evil.example"
      })
    }
    assert.deepEqual(found, readColumn("`quorate-replicated`"))
    // Only the two callers with valid credentials have written.
    assert.lengthOf(await node.read(({ all }) => all), 2)

    // As a control, the same clients reach a service that has no credentials.
    await node.stop()
    const open = await notes.start({ nodes: address, dataDir, logger: SILENT })
    onTestFinished(() => open.stop())
    assert.deepEqual([await overLink(), await inBrowser()], ["handshake", "handshake"])
  }
)
