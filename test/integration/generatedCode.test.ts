/** Runs the code generator's golden output, for both the TypeScript and JavaScript targets. */
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import { assert, describe, it, layer } from "@effect/vitest"
import { Effect, Stream } from "effect"
import { HandlerError, Quorum, type Service } from "quorate"
import { Simulation } from "quorate/testing"
import { Kv as KvJs } from "../support/golden/js/kv/v1/kv_quorate.js"
import { Kv, PutRequestSchema } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { ReliableBroadcast as descriptor } from "../support/golden/ts/rb/v1/broadcast_pb.ts"
import { ReliableBroadcast } from "../support/golden/ts/rb/v1/broadcast_quorate.ts"

const bytes = (text: string) => new TextEncoder().encode(text)
const received: Array<string> = []
const nodes: Service.Mock<Service.MethodsOf<Kv>> = {
  put: ({ key }, node) => (node === 4 ? undefined : { ok: key !== "" }),
  read: ({ key }, node) => (node === 3 ? undefined : { value: bytes(`${key}${node}`) }),
  info: (_, node) =>
    node === 1
      ? { value: bytes("one") }
      : new HandlerError({ code: "unavailable", detail: `node ${node} is shy` }),
  hint: ({ key }, node) => {
    received.push(`${key} to ${node}`)
  },
  tell: ({ key }, node) => {
    received.push(`${key} only to ${node}`)
  }
}

for (const [target, service] of [
  ["ts", Kv],
  ["js", KvJs as unknown as typeof Kv]
] as const) {
  layer(service.mock(nodes))(`${target}: a client of a printed service`, (it) => {
    it.effect("calls each kind of method with its own arguments", () =>
      Effect.gen(function* () {
        const kv = yield* service
        assert.isTrue((yield* kv.put({ key: "a" })).ok)
        const read = yield* kv.read({ key: "v" })
        assert.deepEqual(
          read.map(({ from, message }) => [from, new TextDecoder().decode(message.value)]),
          [
            [1, "v1"],
            [2, "v2"],
            [4, "v4"]
          ]
        )
        const { value } = yield* kv.info(1, {})
        assert.deepEqual(value, bytes("one"))
        received.length = 0
        yield* kv.hint({ key: "h" }, { to: [2, 3] })
        yield* kv.tell(4, { key: "t" })
        assert.deepEqual(received, ["h to 2", "h to 3", "t only to 4"])
      })
    )
    it.effect("sends per-node requests and skips nodes that have no request", () =>
      Effect.gen(function* () {
        const kv = yield* service
        const answer = yield* kv.read.perNode(
          (node) => (node === 1 ? undefined : { key: `k${node}-` }),
          { policy: Quorum.first() }
        )
        assert.deepEqual(answer.value, bytes("k2-2"))
      })
    )
    it.effect("streams replies as they arrive", () =>
      Effect.gen(function* () {
        const kv = yield* service
        const replies = yield* kv.put.replies({ key: "a" }).pipe(Stream.take(3), Stream.runCollect)
        assert.deepEqual(
          replies.map(({ from }) => from),
          [1, 2, 3]
        )
      })
    )
    it.effect("includes each node's error and the reply counts in a failure", () =>
      Effect.gen(function* () {
        const kv = yield* service
        const failed = yield* Effect.flip(kv.info(2, {}))
        assert.equal(failed.code, "unavailable")
        assert.include(
          failed.message,
          "kv.v1.Kv/Info: call failed (received 0 of 1 required replies); node 2 failed"
        )
        assert.include(failed.message, "node 2 is shy")
        const silent = yield* Effect.flip(kv.read({ key: "" }, { policy: Quorum.all() }))
        assert.deepEqual([silent.code, silent.needed, silent.received], ["deadline_exceeded", 4, 3])
        const left = yield* Effect.flip(kv.plain(1, {}))
        assert.equal(left.code, "unimplemented")
      })
    )
  })
}

describe("a generated service", () => {
  it("exposes its descriptor, and its message schemas round-trip", () => {
    assert.equal(ReliableBroadcast.descriptor, descriptor)
    const put = toBinary(PutRequestSchema, { ...emptyPut, key: "a" })
    assert.equal(fromBinary(PutRequestSchema, put).key, "a")
  })
  it("has a distinct service key and layer for each name", () => {
    const east = ReliableBroadcast.named("east")
    assert.equal(east, ReliableBroadcast.named("east"))
    assert.notEqual(east.key, ReliableBroadcast.key)
    assert.notStrictEqual<unknown>(east.layer, ReliableBroadcast.layer)
  })
})
const emptyPut = fromBinary(PutRequestSchema, new Uint8Array())

const Printed = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
  },
  ready: {
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.ready(votes.message),
      quorum: ({ votes, reply }) => reply({ text: votes.value.text })
    }
  }
})

const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
describe("a protocol for a generated service", () => {
  it.effect("reaches agreement in the simulator with one Byzantine node", () =>
    Simulation.check(Printed, { nodes: 4, byzantine: 1, runs: 5, calls }, (run) => [
      run.agreement("broadcast", (d) => d.text),
      run.replied("broadcast", 3)
    ])
  )
})
