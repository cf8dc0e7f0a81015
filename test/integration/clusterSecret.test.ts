/** Attacks a cluster's shared secret and its client key over real sockets, and rotates them. */
import { once } from "node:events"
import { connect as connectHttp2, type OutgoingHttpHeaders } from "node:http2"
import { request as requestHttp1 } from "node:https"
import { connect as connectTcp, createServer } from "node:net"
import { connect as connectTls, getCACertificates, setDefaultCACertificates } from "node:tls"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { Paxos } from "../../gen/paxos/v1/paxos_pb.ts"
import { Cluster } from "../../gen/quorate/v1/cluster_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { makeHttpCaller } from "../../src/platform-node/cluster/service.ts"
import { parseClientKey } from "../../src/platform-node/cluster/sharedSecret.ts"
import { ClientSessions } from "../../src/platform-node/http2/clientSessions.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { LINK_CONTENT_TYPE, LINK_PATH } from "../../src/platform-node/http2/frameStream.ts"
import { splitHostPort } from "../../src/platform-node/http2/http2Sessions.ts"
import { type DialTls, makeTlsDialOptions } from "../../src/platform-node/http2/tls.ts"
import { CONTENT_TYPE } from "../../src/platform-node/http2/unaryCalls.ts"
import { runQuorate } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { getTestCertificate } from "../support/network/certificates.ts"
import { ConnectionRecorder, findFreeAddress, listen } from "../support/network/connections.ts"
import { SECRET, waitForAll } from "../support/sockets/cluster.ts"
import { setUpStore } from "../support/sockets/storeCluster.ts"

const OTHER = "a different secret, which is just as long"
/** Returns the TLS settings of a caller that holds a secret or a client key. */
const holding = (key: string): DialTls => ({ shared: parseClientKey(key) })

const STATUS = { ":path": `/${Cluster.typeName}/GetStatus` }
const CHANGE = { ":path": `/${Cluster.typeName}/Change` }
const SUBMIT = { ":path": `/${Paxos.typeName}/Submit` }
const LINK = { ":path": LINK_PATH, "content-type": LINK_CONTENT_TYPE }
const REQUESTS = [STATUS, CHANGE, SUBMIT, LINK]

/** Returns each request's HTTP status, or `undefined` if the connection closes without one. */
const send = async (
  address: string,
  tls: DialTls | undefined,
  requests: ReadonlyArray<OutgoingHttpHeaders>
) => {
  const url = tls === undefined ? address : `https://${address}`
  const sessions = new ClientSessions({ address: url, limits: LIMITS, tls })
  const statuses = requests.map((headers) => {
    const stream = sessions.request({ ":method": "POST", "content-type": CONTENT_TYPE, ...headers })
    return new Promise<number | undefined>((resolve) => {
      stream.end().once("response", (response) => resolve(response[":status"]))
      stream.once("close", () => resolve(undefined))
    }).finally(() => stream.close())
  })
  return Promise.all(statuses).finally(() => sessions.close())
}

describe("a cluster with a secret", () => {
  it("responds to no request without the secret, whether it is waiting or running", async () => {
    const { addresses, start, quorate, getState } = await setUpStore(1, SECRET)
    const address = addresses[0]!
    const [valid, wrong] = [holding(SECRET), holding(OTHER)]
    const attack = async () => {
      for (const stranger of [undefined, {}, wrong])
        expect(await send(address, stranger, REQUESTS)).toEqual(REQUESTS.map(() => undefined))
      // Standard clients and web pages may also use HTTP/1.1.
      for (const { ":path": path } of REQUESTS)
        await expect(fetch(`http://${address}${path}`, { method: "POST" })).rejects.toThrow()
      expect(await send(address, valid, REQUESTS)).not.toContain(undefined)
    }
    const node = start(1, 1)
    await eventually(async () => (await getState(1)) === "waiting")
    await attack()
    await Promise.all([node.started, quorate(1, "bootstrap")])
    await attack()
  })

  it("tells an operator what is wrong with their secret", async () => {
    const { bootstrap, quorate } = await setUpStore(1, SECRET)
    await bootstrap(1)
    const runWith = async (secret: string) => {
      vi.stubEnv("QUORATE_SECRET", secret)
      return (await quorate(1, "bootstrap")).stderr
    }
    expect(await runWith("")).toMatch(/closed the connection; if .* authentication, set QUORATE_/)
    expect(await runWith(OTHER)).toMatch(/: shared secret mismatch/)
    expect(await runWith("short")).toMatch(/QUORATE_SECRET: .* at least 16 characters/)
  })

  it("admits a node only once it has the secret, and both sides report the mismatch", async () => {
    const { addresses, bootstrap, start, logs } = await setUpStore(3, SECRET)
    await (await bootstrap(3))[2]!.stop()
    const stranger = start(3, 3, "b", { QUORATE_SECRET: OTHER })
    const why = "shared secret mismatch: the peer has a different secret or none; use the same"
    for (const i of [0, 2]) await logs(`TLS handshake failed: ${addresses[i]}: ${why}`)
    await stranger.stop()
    await start(3, 3, "b").started
  })

  it("is reported by a member without one, and keeps its state once it has none", async () => {
    const { addresses, bootstrap, start, connect, logs } = await setUpStore(2, SECRET)
    const [first, second] = await bootstrap(2)
    await (await connect(2)).put("a")
    await second!.stop()
    const open = start(2, 2, "a", { QUORATE_SECRET: "" })
    await logs(`${addresses[0]} closes plaintext connections; if that node has a shared secret`)
    await logs(`TLS handshake failed: ${addresses[1]}: shared secret mismatch`)
    await first!.stop()
    await waitForAll([open, start(1, 2, "a", { QUORATE_SECRET: "" })])
    vi.stubEnv("QUORATE_SECRET", "")
    expect(await (await connect(2)).listKeys()).toEqual(["a"])
  })

  it("can rotate it in three rolling restarts without failing calls", async () => {
    const cluster = await setUpStore(3, SECRET)
    const nodes = await cluster.bootstrap(3)
    const written: Array<string> = []
    for (const secret of [`${SECRET},${OTHER}`, `${OTHER},${SECRET}`, OTHER]) {
      // The client key is derived from the first secret.
      vi.stubEnv("QUORATE_SECRET", secret)
      const client = await cluster.connect(3)
      for (const i of nodes.keys()) {
        let isBack = false
        const restart = async () => {
          await nodes[i]!.stop()
          nodes[i] = cluster.start(i + 1, 3, "a", { QUORATE_SECRET: secret })
          await nodes[i].started.finally(() => (isBack = true))
        }
        const write = async () => {
          while (!isBack) {
            written.push(`${written.length}`)
            await client.put(written.at(-1)!)
          }
        }
        await Promise.all([restart(), write()])
      }
    }
    expect(await (await cluster.connect(3)).listKeys()).toEqual(written.sort())
    expect(await send(cluster.addresses[0]!, holding(SECRET), [STATUS])).toEqual([undefined])
  })

  it("lets a proxy neither read, replay nor modify the requests that it relays", async () => {
    const { addresses, bootstrap } = await setUpStore(2, SECRET)
    await bootstrap(1)
    const dial = () => connectTcp(splitHostPort(addresses[0]!)).on("error", () => {})
    const recorded: Array<Buffer> = []
    let isTampering = false
    const proxy = createServer((client) => {
      const server = dial()
      client.on("data", (chunk: Buffer) => {
        if (isTampering) chunk[chunk.length - 1]! ^= 1
        recorded.push(chunk)
        server.write(chunk)
      })
      client.on("error", () => {}).on("close", () => server.destroy())
      server.on("close", () => client.destroy()).pipe(client)
    }).listen(splitHostPort(addresses[1]!))
    onTestFinished(() => void proxy.close())
    await once(proxy, "listening")
    const call = makeHttpCaller(holding(SECRET), LONG_TIMEOUT.timeoutMs)
    const change = {
      cluster: "a confidential name",
      step: { case: "readmit", value: true }
    } as const
    expect((await call(addresses[1]!, change)).error).toMatch(/^this node belongs to cluster/)
    expect(Buffer.concat(recorded).includes(change.cluster)).toBe(false)
    // The node must close a connection that replays another.
    await new Promise((closed) =>
      dial().resume().on("close", closed).write(Buffer.concat(recorded))
    )
    isTampering = true
    expect(await send(addresses[1]!, holding(SECRET), [STATUS])).toEqual([undefined])
  })
})

it("a dialer with a secret does not accept a trusted certificate instead", async () => {
  const { authority, certificate } = getTestCertificate()
  const known = getCACertificates()
  // Simulate an on-path attacker who has a certificate from a public CA.
  setDefaultCACertificates([authority.pem])
  onTestFinished(() => setDefaultCACertificates(known))
  const address = await findFreeAddress()
  const transport = makeConnectTransport(LIMITS, { listen: certificate.pem })
  await listen(transport, address, () => new ConnectionRecorder().events)
  expect(await send(address, {}, [SUBMIT])).not.toEqual([undefined])
  expect(await send(address, holding(SECRET), [SUBMIT])).toEqual([undefined])
})

it("a secret and a client key fail at once on Bun, which lacks TLS-PSK", () => {
  process.versions["bun"] = "1.0.0"
  onTestFinished(() => void Reflect.deleteProperty(process.versions, "bun"))
  for (const key of [SECRET, `client-${"0".repeat(64)}`])
    expect(() => parseClientKey(key)).toThrow("Bun does not implement TLS pre-shared keys")
})

describe("a client key", () => {
  /** Starts a node that accepts two secrets, and returns the client key of the second. */
  const setUp = async () => {
    const cluster = await setUpStore(1, `${SECRET},${OTHER}`)
    await cluster.bootstrap(1)
    vi.stubEnv("QUORATE_SECRET", OTHER)
    const key = (await runQuorate(["client-key"])).stdout.trim()
    return { ...cluster, address: cluster.addresses[0]!, key }
  }

  it("can only query the status and open a link", async () => {
    const { address, key, connect } = await setUp()
    await (await connect(1)).put("a")
    const methods = Paxos.methods.map(({ name }) => ({ ":path": `/${Paxos.typeName}/${name}` }))
    const forbidden = [CHANGE, ...methods]
    expect(await send(address, holding(key), forbidden)).toEqual(forbidden.map(() => 403))
    expect(await send(address, holding(SECRET), forbidden)).not.toContain(403)
    const traversal = { ":path": `${STATUS[":path"]}/../Change` }
    expect(await send(address, holding(key), [STATUS, traversal])).toEqual([200, 404])
    expect(await send(address, holding(`client-${"0".repeat(64)}`), [STATUS])).toEqual([undefined])
  })

  it("stays restricted over HTTP/1.1 and in a resumed TLS session", async () => {
    const { address, key } = await setUp()
    const { host, port } = splitHostPort(address)
    const options = makeTlsDialOptions(host, port, holding(key))
    const createConnection = () => connectTls({ ...options, ALPNProtocols: ["http/1.1"] })
    const http1 = { host, port, path: CHANGE[":path"], method: "POST", createConnection }
    const [response] = await once(requestHttp1(http1).end(), "response")
    expect(response.destroy().statusCode).toBe(403)

    // A client that resumes a session does not present its key again.
    const socket = connectTls(options)
    const [session] = await once(socket.resume(), "session")
    const resumed = connectHttp2(`https://${address}`, {
      createConnection: () => connectTls({ ...options, session, pskCallback: undefined })
    })
    const [headers] = await once(resumed.request({ ":method": "POST", ...CHANGE }), "response")
    for (const connection of [socket, resumed]) connection.destroy()
    expect(headers[":status"]).toBe(403)
  })

  it("cannot bootstrap a cluster", async () => {
    const { start, quorate, getState } = await setUpStore(1, SECRET)
    start(1, 1)
    vi.stubEnv("QUORATE_SECRET", (await runQuorate(["client-key"])).stdout.trim())
    await eventually(async () => (await getState(1)) === "waiting")
    expect((await quorate(1, "bootstrap")).stderr).toMatch(/permission denied: .* change a cluster/)
  })
})
