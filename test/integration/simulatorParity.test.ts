/** One client program, using every call type, behaves the same in the simulator and over HTTP/2. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Schedule, Stream } from "effect"
import { Quorum } from "quorate"
import { Simulation } from "quorate/testing"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { PutRequestSchema } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const KvNode = Kv.protocol(
  {
    state: () => ({ hints: [] as Array<string> }),
    record: PutRequestSchema,
    evolve: (state, { key }) => {
      state.hints.push(key)
    }
  },
  {
    put: ({ message, forward }) => forward.accept({ command: message.value }),
    get: ({ fail }) => fail("not_found", "this node keeps nothing"),
    read: ({ message, self, reply }) => reply({ labels: { [message.key]: `${self}` } }),
    info: ({ state, reply }) => reply({ labels: { hints: state.hints.join() } }),
    plain: ({ fail }) => fail("aborted", "taken"),
    hint: ({ message, persist }) => persist(message),
    tell: ({ message, persist }) => persist(message),
    accept: ({ message, forward }) => forward.learn(message),
    learn: {
      agreeOn: (m) => m.command,
      agreed: ({ reply }) => reply.put({ ok: true })
    }
  }
)

class Key extends Context.Service<Key, string>()("test/Key") {
  static readonly layer = Layer.effect(Key, Effect.as(Effect.yieldNow, "a"))
}

const program = Effect.gen(function* () {
  const kv = yield* Kv
  const key = yield* Key
  const options = LONG_TIMEOUT
  const { ok } = yield* kv.put({ key, value: Uint8Array.of(1) }, options)
  const all = yield* kv.read({ key }, { ...options, policy: Quorum.all() })
  const two = yield* kv.read.replies({ key }, options).pipe(Stream.take(2), Stream.runCollect)
  // One-way messages are sent once, and may be lost.
  const hinted = yield* kv.info(2, {}, options).pipe(
    Effect.tap(() => Effect.all([kv.hint({ key: "all" }), kv.tell(2, { key: "two" })])),
    Effect.repeat({
      schedule: Schedule.spaced(10),
      until: ({ labels }) => /all/.test(labels["hints"]!) && /two/.test(labels["hints"]!)
    })
  )
  const { code } = yield* Effect.flip(kv.plain(1, { key }, options))
  return [ok, all.length, two.length, hinted.labels["hints"]!.includes("all"), code]
}).pipe(Effect.provide(Key.layer))

const EXPECTED = [true, 3, 2, true, "aborted"]

it.effect("a client program returns the expected results in the simulator", () =>
  Effect.gen(function* () {
    const client = Effect.map(program, (got) => assert.deepEqual(got, EXPECTED))
    const options = { nodes: 3, runs: 3, clients: [client, client], faults: "none" } as const
    yield* Simulation.check(KvNode, options, (run) => run.replied("put", 3))
  })
)

it.live("the same client program returns the same results over HTTP/2", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "http2", size: 3 })
    const nodes = Layer.mergeAll(
      group.node(1, KvNode),
      group.node(2, KvNode),
      group.node(3, KvNode)
    )
    const client = Kv.layer.pipe(Layer.provide(group.client))
    const got = yield* program.pipe(Effect.provide(Layer.merge(nodes, client)))
    assert.deepEqual(got, EXPECTED)
  })
)
