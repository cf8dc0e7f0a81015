/** State transfer requests between hosts, over each transport. */
import { connect } from "node:http2"
import { Effect } from "effect"
import { assert, describe, it, onTestFinished } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { encodeFetchCall, FETCH_PATH } from "../../src/platform-node/http2/fetchMessage.ts"
import type {
  FetchCall,
  FetchChannel,
  Listener,
  Transport
} from "../../src/runtime/transport/Transport.ts"
import type { FetchResult } from "../../src/server/transfer/download.ts"
import type { RangeReply } from "../../src/server/transfer/offers.ts"
import type { Goodbye } from "../../src/wire/goodbye.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { eventually } from "../support/eventually.ts"
import { makeTransportTls } from "../support/network/certificates.ts"
import { findFreeAddress, makeHostServices } from "../support/network/connections.ts"
import { makeMemoryNetwork } from "../support/network/memoryTransport.ts"

const limits = { ...LIMITS, fetchTimeoutMs: 500 }
const bytes = Uint8Array.from({ length: 262_144 }, (_, i) => (i * 7) % 251)
const CALL: FetchCall = {
  groupDigest: new Uint8Array(32).fill(1),
  node: 3,
  token: new Uint8Array(16).fill(2),
  digest: new Uint8Array(32).fill(3),
  manifest: false,
  offset: 2 ** 40,
  length: 262_144
}
type Fetch = (call: FetchCall) => RangeReply | Goodbye

const listen = async (transport: Transport["Service"], at: string, fetch: Fetch | undefined) => {
  const open = makeHostServices(() => ({
    onPacket: () => {},
    onDrain: () => {},
    onGoAway: () => {},
    onClose: () => {}
  }))
  const served = fetch === undefined ? open : { ...open, fetch }
  const listener = await Effect.runPromise(transport.listen(at, served))
  onTestFinished(() => Effect.runPromise(listener.close))
  return listener
}
const channelTo = (transport: Transport["Service"], at: string): FetchChannel => {
  const channel = transport.openFetchChannel(at, limits)
  onTestFinished(() => channel.close())
  return channel
}
const requestRange = (channel: FetchChannel, call = CALL): Promise<FetchResult> =>
  new Promise((resolve) => channel.request(call, resolve))
const stop = (listener: Listener): Promise<void> => Effect.runPromise(listener.close)

const secure = (): Transport["Service"] => {
  const transport = makeConnectTransport(limits, makeTransportTls())
  return {
    ...transport,
    openFetchChannel: (at, own) => transport.openFetchChannel(`https://${at}`, own)
  }
}

describe.each([
  ["memory", () => makeMemoryNetwork().transport],
  ["http2", () => makeConnectTransport(limits)],
  ["tls", secure]
])("FetchChannel over %s", (_, make) => {
  it("delivers a request and returns every kind of reply", async () => {
    const [transport, at] = [make(), await findFreeAddress()]
    const answers: ReadonlyArray<RangeReply> = [
      { kind: "ok", bytes },
      { kind: "ok", bytes: new Uint8Array(0) },
      { kind: "not_offered" },
      { kind: "throttled", waitMs: 70_000 }
    ]
    const calls: Array<FetchCall> = []
    await listen(transport, at, (call) => {
      calls.push(call)
      return answers[calls.length - 1]!
    })
    const channel = channelTo(transport, at)
    for (const answer of answers) assert.deepEqual(await requestRange(channel), answer)
    assert.deepEqual(calls[0], CALL)
  })

  it("matches replies to concurrent requests", async () => {
    const [transport, at] = [make(), await findFreeAddress()]
    await listen(transport, at, ({ offset }) => ({
      kind: "ok",
      bytes: new Uint8Array(9).fill(offset)
    }))
    const channel = channelTo(transport, at)
    const asked = Array.from({ length: 8 }, (_, offset) =>
      requestRange(channel, { ...CALL, offset })
    )
    for (const [offset, result] of (await Promise.all(asked)).entries()) {
      assert.deepEqual(result, { kind: "ok", bytes: new Uint8Array(9).fill(offset) })
    }
  })

  it("reports a rejected or failed request as unreachable, and recovers later", async () => {
    const [transport, at] = [make(), await findFreeAddress()]
    const channel = channelTo(transport, at)
    assert.deepEqual(await requestRange(channel), { kind: "unreachable" })
    const closed = await listen(transport, at, undefined)
    assert.deepEqual(await requestRange(channel), { kind: "unreachable" })
    await stop(closed)
    const refuses = await listen(transport, at, () => ({ code: "unauthenticated", detail: "who?" }))
    assert.deepEqual(await requestRange(channel), { kind: "unreachable" })
    await stop(refuses)
    await listen(transport, at, () => ({ kind: "ok", bytes }))
    assert.deepEqual(await requestRange(channel), { kind: "ok", bytes })
  })
})

describe("state transfer over HTTP/2", () => {
  const post = async (at: string, body: Uint8Array) => {
    const session = connect(`http://${at}`)
    onTestFinished(() => session.destroy())
    const stream = session.request({
      ":method": "POST",
      ":path": FETCH_PATH,
      "content-type": "application/proto"
    })
    stream.end(body)
    return new Promise<readonly [status: number, text: string]>((resolve) => {
      let status = 0
      let text = ""
      stream.on("response", (headers) => (status = headers[":status"] ?? 0))
      stream.on("data", (chunk: Buffer) => (text += chunk.toString("latin1")))
      stream.on("close", () => resolve([status, text]))
    })
  }

  it("P15: rejects malformed requests before they reach the node", async () => {
    const [transport, at] = [makeConnectTransport(limits), await findFreeAddress()]
    let asked = 0
    await listen(transport, at, () => {
      asked++
      return { kind: "not_offered" }
    })
    const good = encodeFetchCall(CALL)
    for (const body of [
      Uint8Array.of(255, 1),
      good.subarray(0, good.length - 1),
      encodeFetchCall({ ...CALL, node: 0 }),
      encodeFetchCall({ ...CALL, offset: 2 ** 60 })
    ]) {
      const [status, text] = await post(at, body)
      assert.strictEqual(status, 400)
      assert.match(text, /malformed FetchRequest/)
    }
    assert.strictEqual((await post(at, new Uint8Array(300)))[0], 429)
    assert.strictEqual(asked, 0)
    assert.strictEqual((await post(at, good))[0], 200)
  })

  it("P8: throttles a member that does not read its replies", async () => {
    const [transport, at] = [makeConnectTransport(limits), await findFreeAddress()]
    await listen(transport, at, () => ({ kind: "ok", bytes }))
    const session = connect(`http://${at}`, { settings: { initialWindowSize: 1_000 } })
    onTestFinished(() => session.destroy())
    const headers = { ":method": "POST", ":path": FETCH_PATH, "content-type": "application/proto" }
    const firsts = Array.from({ length: 20 }, () => {
      const stream = session.request(headers)
      stream.on("error", () => {})
      stream.end(encodeFetchCall(CALL))
      return new Promise<number>((resolve) => {
        stream.once("data", (chunk: Uint8Array) => {
          stream.pause()
          resolve(chunk.length)
        })
      })
    })
    const later = (await Promise.all(firsts)).filter((length) => length < 10)
    assert.strictEqual(later.length, 20 - 2 * limits.fetchRequestsMax)
  })

  it("closes an idle connection and reconnects on demand", async () => {
    const [transport, at] = [makeConnectTransport(limits), await findFreeAddress()]
    await listen(transport, at, () => ({ kind: "not_offered" }))
    const proxy = await FaultProxy.open({ target: at })
    onTestFinished(() => proxy.close())
    const channel = transport.openFetchChannel(proxy.address, { ...limits, fetchTimeoutMs: 100 })
    onTestFinished(() => channel.close())
    for (let round = 0; round < 2; round++) {
      assert.deepEqual(await requestRange(channel), { kind: "not_offered" })
      await eventually(() => proxy.connections === 0)
    }
  })
})
