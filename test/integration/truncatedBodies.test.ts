/** A truncated request body is never treated as complete, even if its connection closes cleanly. */
import { type ClientHttp2Stream, connect } from "node:http2"
import { Effect } from "effect"
import { assert, it, onTestFinished } from "vitest"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import type { UnaryCall } from "../../src/runtime/transport/Transport.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { eventually } from "../support/eventually.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"

it.each(["application/proto", "application/json"])(
  "a node does not execute a truncated %s call",
  async (type) => {
    const at = await findFreeAddress()
    const calls: Array<UnaryCall> = []
    const services = {
      ...makeHostServices(() => new ConnectionRecorder().events),
      services: [ReliableBroadcast.descriptor],
      unary: (call: UnaryCall) => {
        calls.push(call)
        return () => {}
      }
    }
    const listener = await Effect.runPromise(makeConnectTransport().listen(at, services))
    onTestFinished(() => Effect.runPromise(listener.close))
    const proxy = await FaultProxy.open({ target: at })
    onTestFinished(() => proxy.close())
    const session = connect(`http://${proxy.address}`)
    onTestFinished(() => session.destroy())
    session.on("error", () => {})
    const post = (): ClientHttp2Stream => {
      const stream = session.request({
        ":method": "POST",
        ":path": "/rb.v1.ReliableBroadcast/Broadcast",
        "content-type": type,
        "connect-protocol-version": "1"
      })
      stream.on("error", () => {})
      return stream
    }
    // The first four bytes of each body form a valid message: a two-byte string, or `{}`.
    const whole = type.endsWith("json")
      ? Buffer.from("{}")
      : Buffer.from([10, 2, 97, 98, 10, 1, 99])
    const [first, cut] = [post(), post()]
    first.end(whole)
    const before = proxy.bytes
    cut.write(whole.subarray(0, 4))
    await eventually(() => {
      assert.strictEqual(calls.length, 1)
      assert.isAbove(proxy.bytes, before)
    })
    proxy.cut("end")
    await eventually(() => assert.strictEqual(proxy.connections, 0))
    const later = connect(`http://${at}`)
    onTestFinished(() => later.destroy())
    await new Promise((pong) => later.ping(pong))
    assert.strictEqual(calls.length, 1)
  }
)
