/**
 * Attacks a node over real sockets without any of the group's keys. The node must reject and count
 * the attacker's connections while it continues to serve legitimate calls.
 */

import { connect as connectHttp2 } from "node:http2"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { fileURLToPath } from "node:url"
import { afterAll, assert, beforeAll, describe, it, onTestFinished } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { Prng } from "../../src/base/prng.ts"
import type { CallResult } from "../../src/client/callTypes.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { matching } from "../../src/quorum/Policy.ts"
import type { GroupClient } from "../../src/runtime/client/groupClient.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { eventually } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { CLIENT_HELLO, isServerHello, wrapRecords } from "../support/network/clientHello.ts"
import { Program } from "../support/processes/program.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { SHORT_TIMEOUTS } from "../support/sockets/testNetwork.ts"

const FLOOD = fileURLToPath(new URL("../support/programs/connectionFlood.ts", import.meta.url))
const VICTIM = 1
const NAME = "rb.v1.ReliableBroadcast/Broadcast"
const PREFACE = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
const LINK = {
  ":method": "POST",
  ":path": "/quorate.v1.Peer/Link",
  "content-type": "application/connect+proto"
}

let group: SocketGroup
let client: GroupClient
beforeAll(async () => {
  group = await SocketGroup.make({
    ...BYZANTINE,
    durable: true,
    keys: true,
    security: "encrypted",
    clients: "any",
    proxySeed: 1,
    limits: { ...SHORT_TIMEOUTS, helloTimeoutMs: 1_000 },
    autoClose: false
  })
  for (const id of group.ids) await group.start(id, Bracha)
  client = group.makeGroupClient()
})
afterAll(() => group.close())

const call = (caller: GroupClient, text: string, timeoutMs = 20_000): Promise<CallResult<string>> =>
  new Promise((done) => {
    caller.start<string, string>({
      method: getMethodId(NAME),
      name: NAME,
      call: "multiparty",
      timeoutMs,
      done,
      body: () => Uint8Array.from([10, text.length, ...Buffer.from(text)]),
      targets: caller.system.members,
      decode: (body) => Buffer.from(body.subarray(2)).toString(),
      policy: matching((it: string) => it)
    })
  })
/** Asserts that a call to the group succeeds. */
const assertServes = async (): Promise<void> => {
  assert.deepEqual(await call(client, "served"), { ok: true, value: "served" })
}

const countRejections = (): number => {
  const { linksRejected, linksDropped, protocolErrors } =
    group.running.get(VICTIM)!.runtime.counters
  return linksRejected + linksDropped + protocolErrors
}
/** Counts the open TCP sockets of this process, in which the nodes run. */
const sockets = (): number =>
  process.getActiveResourcesInfo().filter((kind) => kind === "TCPSocketWrap").length
const port = (): number => group.port(VICTIM)

/** Sends `bytes` on a raw TCP connection, and then stays silent until the node closes it. */
const stallConnection = (bytes: Uint8Array): Promise<void> =>
  new Promise((ended) => {
    const socket = connect(port(), "127.0.0.1")
    onTestFinished(() => void socket.destroy())
    socket.on("error", () => {})
    socket.once("close", () => ended())
    socket.resume()
    socket.write(bytes)
  })
/**
 * Sends `bytes` on a link's HTTP/2 stream, and then stays silent until the node closes it. Resolves
 * to the node's reply.
 */
const stallStream = (bytes: Uint8Array, localAddress = "127.0.0.1"): Promise<Buffer> =>
  new Promise((ended) => {
    const createConnection = () => connect({ host: "127.0.0.1", port: port(), localAddress })
    const session = connectHttp2(`http://127.0.0.1:${port()}`, { createConnection })
    onTestFinished(() => session.destroy())
    session.on("error", () => {})
    const stream = session.request(LINK)
    stream.on("error", () => {})
    const reply: Array<Buffer> = []
    stream.on("data", (chunk: Buffer) => reply.push(chunk))
    stream.once("close", () => ended(Buffer.concat(reply)))
    if (bytes.length > 0) stream.write(bytes)
  })

describe("a node under a stalled-handshake attack", () => {
  const half = Buffer.from([0, 0, 0, 1, 0, 0x0a, 0xfd, 1, 8, 1])
  it.each<[string, (bytes: Uint8Array) => Promise<unknown>, Uint8Array]>([
    ["connecting", stallConnection, Buffer.alloc(0)],
    ["a partial preface", stallConnection, PREFACE.subarray(0, 9)],
    ["the preface", stallConnection, PREFACE],
    ["opening a stream", stallStream, Buffer.alloc(0)],
    ["a partial length prefix", stallStream, half.subarray(0, 3)],
    ["a partial packet", stallStream, half]
  ])("closes and counts 40 connections that stall after %s", async (_, attack, bytes) => {
    await assertServes()
    const before = countRejections()
    const attacks = Array.from({ length: 40 }, () => attack(bytes))
    await assertServes()
    await Promise.all(attacks)
    await eventually(() => assert.isAtLeast(countRejections() - before, 40))
    await assertServes()
  })
})

// Each of these attacks has its own address, so that no rate limit refuses it before TLS does.
describe("a node under attack in the TLS handshake", () => {
  const random = new Prng(10)
  /** The headers of a record and of its ClientHello, which announce 1,000 and 996 bytes. */
  const headers = Buffer.from("16030103e8010003e4", "hex")
  const makeGarbage = (bytes: number) => wrapRecords(Buffer.concat([headers, random.bytes(bytes)]))
  it.each([
    ["stall after a valid ClientHello", "127.0.0.2", () => CLIENT_HELLO, 40],
    ["stall inside a record", "127.0.0.3", () => makeGarbage(500), 0],
    ["send a random ClientHello", "127.0.0.4", () => makeGarbage(996), 0]
  ])("closes and counts 40 streams that %s", async (_, address, makeBytes, signed) => {
    const before = countRejections()
    const attacks = Array.from({ length: 40 }, () => stallStream(makeBytes(), address))
    await assertServes()
    assert.lengthOf((await Promise.all(attacks)).filter(isServerHello), signed)
    await eventually(() => assert.isAtLeast(countRejections() - before, 40))
    await assertServes()
  })
})

it("a node closes and counts connections that send random bytes", async () => {
  const random = new Prng(9)
  const before = countRejections()
  const garbage = (): Uint8Array => random.bytes(1 + random.below(3_000))
  const attacks = Array.from({ length: 60 }, (_, i) => {
    if (i % 3 === 0) return stallConnection(garbage())
    if (i % 3 === 1) return stallConnection(Buffer.concat([PREFACE, garbage()]))
    return stallStream(garbage())
  })
  await Promise.all(attacks)
  await eventually(() => assert.isAtLeast(countRejections() - before, 60))
  await assertServes()
})

it("a node rejects a replay of a recorded connection", async () => {
  const recorded: Array<Buffer> = []
  const recorder = createServer((near) => {
    const far: Socket = connect(port(), "127.0.0.1")
    near.on("data", (chunk: Buffer) => recorded.push(chunk))
    for (const socket of [near, far]) socket.on("error", () => {})
    near.pipe(far).pipe(near)
  })
  await new Promise<void>((listening) => recorder.listen(0, "127.0.0.1", listening))
  onTestFinished(() => void recorder.close())
  const recorderAddress = `127.0.0.1:${(recorder.address() as AddressInfo).port}`
  const real = makeConnectTransport(group.network.limits)
  const watched = group.makeGroupClient({
    transport: {
      dial: (to, events) => real.dial(to === group.address(VICTIM) ? recorderAddress : to, events)
    }
  })
  assert.deepEqual(await call(watched, "recorded"), { ok: true, value: "recorded" })
  watched.close()
  const before = countRejections()
  // The node closes only the stream and may keep the connection open, so do not await `mute`.
  for (let i = 0; i < 2; i++) void stallConnection(Buffer.concat(recorded))
  await eventually(() => assert.isAtLeast(countRejections() - before, 2))
  await assertServes()
})

it.each([
  ["a different group", { name: "other" }],
  ["a different group digest", { digest: new Uint8Array(32) }],
  ["the same group with plaintext links", { security: "plaintext" }]
])("a node rejects a client of %s", async (_, other) => {
  const before = countRejections()
  const result = await call(group.makeGroupClient({ group: other }), "foreign", 3_000)
  assert.isFalse(result.ok)
  await eventually(() => assert.isAbove(countRejections(), before))
  await assertServes()
})

it("a node keeps serving in bounded memory during a flood of 10,000 connections", async () => {
  await assertServes()
  const [before, rss, connections] = [countRejections(), process.memoryUsage.rss(), sockets()]
  const script = `ulimit -n $(ulimit -Hn) && exec "${process.execPath}" "${FLOOD}" ${port()} 10000`
  const child = new Program("sh", ["-c", script], { input: "open" })
  let flooded = false
  const report = child.started.finally(() => (flooded = true))
  while (!flooded) await assertServes()
  const { opened, lacking } = JSON.parse(await report)
  if (lacking > 0) console.log(`this machine lets one process hold ${opened} connections`)
  else assert.strictEqual(opened, 10_000)
  assert.isBelow(process.memoryUsage.rss() - rss, 600 * 2 ** 20)
  await assertServes()
  // No connection may outlive the handshake timeout. Count sockets on the node's side, because the
  // attacker also counts connections that the kernel dropped before the node accepted them.
  await eventually(() => assert.isAtMost(sockets(), connections), 200)
  assert.isAtLeast(countRejections() - before, Math.min(opened, 1_000))
  child.child.stdin!.end()
  await assertServes()
})
