/** Runs the documentation's code samples that are not part of an example project. */
import { assert, describe, it } from "@effect/vitest"
import { Console, Context, Deferred, Effect, Layer, Stream } from "effect"
import { Configuration, HandlerError, Quorum } from "quorate"
import { ModelChecker, Simulation } from "quorate/testing"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { readSource } from "../repository/sources.ts"
import { type GetReply, Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { parseCodeBlocks } from "./pages.ts"

class Cells extends Context.Service<Cells, Map<string, Uint8Array>>()("Cells") {}

const [PUT, GET] = [1, 2]
const KvNode = Kv.protocol({
  // MULTIPARTY: validate the request, then start the first phase.
  put: ({ message, forward, fail }) =>
    message.key === ""
      ? fail("invalid_argument", "missing key")
      : forward.accept({ command: Uint8Array.of(PUT, ...message.value) }),
  // A call handler may return an Effect, which can fail only with `HandlerError`.
  get: ({ message, forward }) =>
    Effect.gen(function* () {
      const value = (yield* Cells).get(message.key)
      if (value !== undefined) return forward.accept({ command: Uint8Array.of(GET, ...value) })
      return yield* new HandlerError({ code: "not_found", detail: `unknown key ${message.key}` })
    }),
  // QUORUM and RPC: each node replies independently.
  read: ({ message, reply }) =>
    Effect.map(Cells, (cells) => reply({ value: cells.get(message.key) ?? new Uint8Array() })),
  info: ({ self, reply }) => reply({ labels: { node: String(self) } }),
  plain: ({ refuse }) => refuse.overloaded(),
  // MULTICAST and UNICAST: one-way messages have no reply.
  hint: () => [],
  tell: ({ ignore }) => ignore("hints are not supported"),
  // PHASE: a function alone runs for each message. This handler forwards the first to one node.
  accept: ({ message, votes, system, forward }) =>
    votes.all.length === 1 ? forward.learn(message, { to: system.member(0) }) : [],
  // PHASE with a quorum function. Put and Get share this phase, and a node may reach it before
  // the client's request arrives, so the message itself must identify the method.
  learn: {
    agreeOn: (m) => m.command,
    agreed: ({ votes, reply }) => {
      const value = votes.value.subarray(1)
      return votes.value[0] === PUT ? reply.put({ ok: true }) : reply.get({ value })
    }
  }
})

describe("the handler samples", () => {
  const cells = new Map([["a", Uint8Array.of(1)]])
  it.effect("reply to put and get in the simulator", () =>
    Simulation.check(
      KvNode,
      { nodes: 3, runs: 10, mayLag: true, calls: { put: [{ key: "a" }], get: [{ key: "a" }] } },
      (run) => [run.replied("put", 1), run.replied("get", 1)]
    ).pipe(Effect.provideService(Cells, cells))
  )
})

const policies = Effect.gen(function* () {
  const kv = yield* Kv
  // The default policy returns a quorum's replies.
  const replies = yield* kv.read({ key: "a" })
  const fastest = yield* kv.read({ key: "a" }, { policy: Quorum.first() })
  const everyone = yield* kv.read({ key: "a" }, { policy: Quorum.all(), timeout: "1 second" })
  // Returns one reply, once enough nodes have sent the same value.
  const agreed = yield* kv.read({ key: "a" }, { policy: Quorum.matching((r) => r.value) })
  // A custom policy: the length of the longest value among three replies.
  const policy = Quorum.fold(
    0,
    (bytes, reply: GetReply) => Math.max(bytes, reply.value.length),
    (_, count) => count === 3
  )
  const longest = yield* kv.read({ key: "a" }, { policy })
  return { replies, fastest, everyone, agreed, longest }
})

const calls = Effect.gen(function* () {
  const kv = yield* Kv
  // Call a subset of the nodes.
  const some = yield* kv.read({ key: "a" }, { policy: Quorum.all(), to: [1, 2] })
  // Send each node a different request, and skip node 3.
  const own = yield* kv.read.perNode((node) => (node === 3 ? undefined : { key: `a${node}` }), {
    policy: Quorum.all()
  })
  // Consume the replies as they arrive.
  const two = yield* kv.read.replies({ key: "a" }).pipe(Stream.take(2), Stream.runCollect)
  // Make a unary call, then send a one-way multicast.
  const info = yield* kv.info(2, {})
  yield* kv.hint({ key: "a" }, { to: [2, 3] })
  // A failed call produces a `CallError`.
  const { code } = yield* Effect.flip(kv.plain(1, { key: "a" }))
  return { some, own, two, info, code }
})

const chosen = Effect.gen(function* () {
  const kv = yield* Kv
  // Wait until the client is connected to three nodes.
  yield* Kv.nodeChanges.pipe(
    Stream.filter((nodes) => nodes.filter(({ isUp }) => isUp).length >= 3),
    Stream.runHead
  )
  // Connected nodes come first, ordered by latency.
  const nodes = (yield* Kv.nodes).map(({ node }) => node)
  const near = yield* kv.read({ key: "a" }, { policy: Quorum.all(), to: nodes.slice(0, 2) })
  const others = Configuration.except(nodes, [1])
  // If the call fails, retry it without the failed nodes.
  const read = (to: ReadonlyArray<number>) => kv.read({ key: "a" }, { policy: Quorum.all(), to })
  const all = yield* Effect.catch(read(others), (failed) =>
    read(Configuration.withoutFailed(others, failed))
  )
  return { near, all }
})

const fewer = Effect.gen(function* () {
  const kv = yield* Kv
  // Call the nearest node first, and the other nodes after 20 ms.
  const fast = yield* kv.read({ key: "a" }, { policy: Quorum.first(), hedge: "20 millis" })
  // Call the nearest quorum first.
  const replies = yield* kv.read({ key: "a" }, { policy: Quorum.quorum(), hedge: "20 millis" })
  return { fast, replies }
})

const nodes = Kv.mock({
  read: ({ key }, node) => ({ value: new TextEncoder().encode(key), labels: { by: `${node}` } }),
  info: (_, node) => ({ labels: { node: `${node}` } }),
  plain: () => new HandlerError({ code: "aborted", detail: "taken" })
})

const East = Kv.named("east")
const both = Effect.gen(function* () {
  const [here, there] = [yield* Kv, yield* East]
  return [yield* here.info(1, {}), yield* there.info(1, {})]
})

describe("the quorum call samples", () => {
  it.effect("combine replies with built-in and custom policies", () =>
    Effect.gen(function* () {
      const { replies, everyone, longest } = yield* policies
      assert.deepEqual([replies.length, everyone.length, longest], [3, 4, 1])
    }).pipe(Effect.provide(nodes))
  )
  it.effect("make subset, per-node, streamed, unary and failing calls", () =>
    Effect.gen(function* () {
      const { some, own, two, info, code } = yield* calls
      assert.deepEqual([some.length, own.length, two.length], [2, 3, 2])
      assert.deepEqual([info.labels["node"], code], ["2", "aborted"])
    }).pipe(Effect.provide(nodes))
  )
  it.effect("select nodes by latency and by exclusion", () =>
    Effect.gen(function* () {
      const { near, all } = yield* chosen
      assert.deepEqual([near.length, all.length], [2, 3])
    }).pipe(Effect.provide(nodes))
  )
  it.effect("make hedged calls", () =>
    Effect.gen(function* () {
      const { fast, replies } = yield* fewer
      assert.deepEqual([fast.labels["by"], replies.length], ["1", 3])
    }).pipe(Effect.provide(nodes))
  )
  it.effect("call two groups that implement the same service", () =>
    Effect.gen(function* () {
      const [here, there] = yield* both
      assert.deepEqual([here!.labels["node"], there!.labels["node"]], ["1", "east"])
    }).pipe(
      Effect.provide(Layer.merge(nodes, East.mock({ info: () => ({ labels: { node: "east" } }) })))
    )
  )
})

const Bracha = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
  },
  // Bug: a single message triggers the reply, even if its sender is Byzantine.
  ready: ({ message, reply }) => reply({ text: message.text })
})

const stepThrough = () =>
  Effect.gen(function* () {
    const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
    const options = { nodes: 4, byzantine: 1, calls, seed: 3 }
    const url = yield* ModelChecker.replay(Bracha, options, (run) => [
      run.agreement("broadcast", (d) => d.text),
      run.replied("broadcast", 3)
    ])
    yield* Console.log(`Open ${url}`)
    yield* Effect.never
  })

describe("the tutorial's buggy protocol", () => {
  it.effect("fails its simulation with the output that the page shows", () =>
    Effect.gen(function* () {
      const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
      const check = Simulation.check(Bracha, { nodes: 4, byzantine: 1, runs: 30, calls }, (run) => [
        run.agreement("broadcast", (d) => d.text),
        run.replied("broadcast", 3)
      ])
      const { message } = yield* Effect.flip(check)
      const blocks = parseCodeBlocks(readSource("docs/tutorials/first-protocol.md").text)
      const shown = blocks.find(({ language }) => language === "text")!.code
      for (const part of shown.split(/\n?…\n?/)) assert.include(message, part)
    })
  )

  it.effect("serves a trace viewer page that shows the agreement violation", () =>
    Effect.gen(function* () {
      const logged = yield* Deferred.make<string>()
      const log = (line: string) => Deferred.doneUnsafe(logged, Effect.succeed(line))
      yield* Effect.forkChild(
        Effect.provideService(stepThrough(), Console.Console, { ...console, log })
      )
      const url = (yield* Deferred.await(logged)).replace("Open ", "")
      assert.match(url, /~\d$/)
      assert.include(
        yield* Effect.promise(async () => (await fetch(url)).text()),
        "agreement: node"
      )
    })
  )
})
