/**
 * Ports the tests of Gorums' multiparty branch (tests/broadcast/broadcast_test.go), keeping their
 * names, and runs them in memory and over HTTP/2. Three nodes reply to each call after two phases.
 * Gorums' unit tests for IDs and shards correspond to src/client/clientSession.test.ts.
 */
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Exit, Fiber, Layer, Ref, Schedule, Scope } from "effect"
import * as Quorum from "../../src/quorum/Policy.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv } from "../support/protocols/services.ts"
import { Proofs } from "../support/protocols/signedProtocol.ts"
import { startSigning } from "../support/sockets/signedGroup.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

const NODES = [1, 2, 3]
const LEADER = 1
const bytes = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text))
const getText = (reply: { readonly value: Uint8Array }): string =>
  Buffer.from(reply.value).toString()
const getTexts = (votes: ReadonlyArray<{ readonly message: { readonly value: Uint8Array } }>) =>
  votes.map(({ message }) => getText(message))

/** Counts a node's started and canceled tasks. */
class Ledger extends Context.Service<
  Ledger,
  { readonly canceled: Ref.Ref<number>; readonly running: Ref.Ref<number> }
>()("test/GorumsLedger") {}

/**
 * `get` runs up to two phases, and its key selects the scenario. `read` with the key "long" runs
 * until it is canceled. With any other key, `read` returns the number of cancellations so far.
 */
const Battery = Kv.protocol({
  put: ({ message, forward }) => forward.accept({ command: bytes(`put ${message.key}`) }),
  get: ({ message, self, forward, wait }) =>
    message.key.startsWith("search")
      ? self === LEADER
        ? forward.accept({ command: bytes(message.key) })
        : wait
      : message.key.startsWith("to leader")
        ? forward.accept({ command: bytes(message.key) }, { to: LEADER })
        : forward.accept({ command: bytes(message.key) }),
  accept: ({ message, author, self, reply, forward, wait }) => {
    const key = Buffer.from(message.command).toString()
    // The leader has found the value, so the other nodes stop searching.
    if (key.startsWith("search")) return reply.get({ value: bytes(self === author ? "1" : "0") })
    if (key.startsWith("to leader")) {
      return self === LEADER ? reply.get({ value: bytes(`node ${self}`) }) : wait
    }
    return forward.learn(message)
  },
  learn: {
    agreeOn: (m) => m.command,
    // A node replies only after it has cast its own vote.
    each: ({ votes, system, reply, wait }) =>
      !votes.agreed(system.quorum) || !votes.includesSelf
        ? wait
        : Buffer.from(votes.value).toString().startsWith("put ")
          ? reply.put({ ok: true })
          : reply.get({ value: votes.value })
  },
  read: ({ message, reply }) =>
    Effect.gen(function* () {
      const { canceled, running } = yield* Ledger
      if (message.key !== "long") return reply({ value: bytes(`${yield* Ref.get(canceled)}`) })
      yield* Ref.update(running, (n) => n + 1)
      const count = Ref.update(canceled, (n) => n + 1)
      return yield* Effect.onInterrupt(Effect.never, () => count)
    }),
  info: ({ reply, self }) => reply({ value: bytes(`${self}`) }),
  hint: ({ ignore }) => ignore("nothing"),
  tell: ({ ignore }) => ignore("nothing"),
  plain: ({ message, reply }) => reply({ value: bytes(message.key) })
})

const ledger = Effect.map(
  Effect.all([Ref.make(0), Ref.make(0)]),
  ([canceled, running]): Ledger["Service"] => ({ canceled, running })
)

interface Node {
  readonly scope: Scope.Closeable
  readonly ledger: Ledger["Service"]
}

const start = Effect.fnUntraced(function* (group: SocketGroup, id: number) {
  const scope = yield* Scope.make()
  yield* Effect.addFinalizer(() => Scope.close(scope, Exit.void))
  const kept = yield* ledger
  const node = Replica.layer(Battery).pipe(
    Layer.provide(Layer.succeed(Ledger, kept)),
    Layer.provide(group.member(id))
  )
  yield* Layer.buildWithScope(Layer.fresh(node), scope)
  return { scope, ledger: kept } as Node
})
/** Starts nodes and waits until the client has a session that all of them accept. */
const startAll = Effect.fnUntraced(function* (
  group: SocketGroup,
  ids: ReadonlyArray<number> = NODES
) {
  const nodes = yield* Effect.forEach(ids, (id) => start(group, id))
  const warm = Kv.use((kv) =>
    kv.read({ key: "warm" }, { policy: Quorum.all(), to: ids, ...LONG_TIMEOUT })
  )
  yield* Effect.retry(warm, Schedule.spaced(20))
  return nodes
})
const stop = ({ scope }: Node) => Scope.close(scope, Exit.void)

const get = (key: string, policy: Quorum.Policy<any, any>, to?: ReadonlyArray<number>) =>
  Kv.use((kv) => kv.get({ key }, { policy, ...LONG_TIMEOUT, ...(to && { to }) }))
const LONG_MS = 20_000

describe.each<NetworkKind>(["memory", "http2"])("Gorums' tests over %s", (kind) => {
  const group = SocketGroup.effect({ network: kind, size: 3 })
  const client = (it: SocketGroup) => Kv.layer.pipe(Layer.provide(it.client))

  const test = (
    name: string,
    body: (it: SocketGroup) => Effect.Effect<void, any, Kv | Scope.Scope>
  ) =>
    it.live(name, () =>
      Effect.gen(function* () {
        const at = yield* group
        yield* body(at).pipe(Effect.provide(client(at)))
      }).pipe(Effect.scoped)
    )
  const calls = <R>(count: number, one: (i: number) => Effect.Effect<void, any, R>) =>
    Effect.forEach(
      Array.from({ length: count }, (_, i) => i),
      one,
      { discard: true }
    )

  test("B1 SimpleBroadcastCall: every node replies with the value, for ten calls", (at) =>
    Effect.gen(function* () {
      yield* startAll(at)
      yield* calls(10, (i) =>
        Effect.map(get(`value ${i}`, Quorum.all()), (replies: ReadonlyArray<any>) =>
          assert.deepStrictEqual(getTexts(replies), Array(3).fill(`value ${i}`))
        )
      )
    }))

  test("B2 SimpleBroadcastTo: nodes forward only to the leader, which replies", (at) =>
    Effect.gen(function* () {
      yield* startAll(at)
      yield* calls(10, (i) =>
        Effect.map(get(`to leader ${i}`, Quorum.first()), (reply: any) =>
          assert.strictEqual(getText(reply), `node ${LEADER}`)
        )
      )
    }))

  test("B3 SimpleBroadcastCancel: all nodes stop and reply once one finds the value", (at) =>
    Effect.gen(function* () {
      yield* startAll(at)
      yield* calls(10, (i) =>
        Effect.map(get(`search ${i}`, Quorum.all()), (replies: ReadonlyArray<any>) =>
          assert.deepStrictEqual(getTexts(replies).sort(), ["0", "0", "1"])
        )
      )
    }))

  const longRunning = (timeoutMs: number) =>
    Effect.flip(
      Kv.use((kv) => kv.read({ key: "long" }, { policy: Quorum.all(), timeout: timeoutMs }))
    )
  /** Waits until each of `nodes` has counted `count` cancellations. */
  const canceled = (nodes: ReadonlyArray<Node>, count: number) =>
    Effect.forEach(nodes, ({ ledger }) =>
      Effect.repeat(Ref.get(ledger.canceled), {
        schedule: Schedule.spaced(5),
        until: (n) => n === count
      })
    )
  const begun = (nodes: ReadonlyArray<Node>, count: number) =>
    Effect.forEach(nodes, ({ ledger }) =>
      Effect.repeat(Ref.get(ledger.running), {
        schedule: Schedule.spaced(5),
        until: (n) => n === count
      })
    )

  test("B4 BroadcastCancel: a deadline cancels the handlers on all nodes", (at) =>
    Effect.gen(function* () {
      const nodes = yield* startAll(at)
      for (let round = 1; round <= 3; round++) {
        yield* longRunning(100)
        yield* canceled(nodes, round)
        const values = yield* Kv.use((kv) =>
          kv.read({ key: "count" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
        )
        assert.deepStrictEqual(getTexts(values), Array(3).fill(`${round}`))
      }
    }))

  test("B5 BroadcastCancelOneSrvDown: a deadline cancels handlers while node 3 is down", (at) =>
    Effect.gen(function* () {
      const nodes = yield* startAll(at)
      yield* stop(nodes[2]!)
      for (let round = 1; round <= 10; round++) {
        yield* longRunning(40)
        yield* canceled(nodes.slice(0, 2), round)
      }
      const values = yield* Kv.use((kv) =>
        kv.read({ key: "count" }, { ...LONG_TIMEOUT, policy: Quorum.majority() })
      )
      assert.deepStrictEqual(getTexts(values), ["10", "10"])
    }))

  test("B6 BroadcastCancelOneSrvFails: node 3 stops after the call was canceled", (at) =>
    Effect.gen(function* () {
      const nodes = yield* startAll(at)
      yield* longRunning(100)
      yield* stop(nodes[2]!)
      yield* canceled(nodes.slice(0, 2), 1)
      const values = yield* Kv.use((kv) =>
        kv.read({ key: "count" }, { ...LONG_TIMEOUT, policy: Quorum.majority() })
      )
      assert.deepStrictEqual(getTexts(values), ["1", "1"])
    }))

  test("B7 BroadcastCancelOneClientFails: closing a client cancels its calls", (at) =>
    Effect.gen(function* () {
      const nodes = yield* startAll(at)
      const scope = yield* Scope.make()
      const other = yield* Layer.buildWithScope(Layer.fresh(client(at)), scope)
      const ask = Kv.use((kv) =>
        kv.read({ key: "long" }, { policy: Quorum.all(), timeout: LONG_MS })
      )
      yield* Effect.forkIn(Effect.provide(ask, other), scope)
      yield* begun(nodes, 1)
      yield* Scope.close(scope, Exit.void)
      yield* canceled(nodes, 1)
      const values = yield* Kv.use((kv) =>
        kv.read({ key: "count" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
      )
      assert.deepStrictEqual(getTexts(values), ["1", "1", "1"])
    }))

  test("B8 OrderingSendToOneSrv: a call to one node completes with a late leader", (at) =>
    Effect.gen(function* () {
      yield* startAll(at, [2, 3])
      const call = yield* Effect.forkChild(get("ordered", Quorum.first(), [2]))
      yield* start(at, LEADER)
      assert.strictEqual(getText(yield* Fiber.join(call)), "ordered")
    }))

  test("B9 OrderingSendToAllSrvs: a call to all nodes completes with a late leader", (at) =>
    Effect.gen(function* () {
      yield* startAll(at, [2, 3])
      const call = yield* Effect.forkChild(get("ordered", Quorum.majority()))
      yield* start(at, LEADER)
      const replies: ReadonlyArray<any> = yield* Fiber.join(call)
      assert.deepStrictEqual(getTexts(replies), ["ordered", "ordered"])
    }))

  test("B10 OrderingDoesNotInterfere: plain RPCs complete alongside multiparty calls", (at) =>
    Effect.gen(function* () {
      yield* startAll(at)
      yield* calls(10, (i) =>
        Effect.gen(function* () {
          const [plain, got] = yield* Effect.all(
            [Kv.use((kv) => kv.plain(1, { key: `p${i}` })), get(`g${i}`, Quorum.majority())],
            { concurrency: 2 }
          )
          assert.strictEqual(getText(plain), `p${i}`)
          assert.deepStrictEqual(getTexts(got as ReadonlyArray<any>), [`g${i}`, `g${i}`])
        })
      )
    }))

  const ownValue = (to?: ReadonlyArray<number>) =>
    calls(102, (i) =>
      Effect.map(get(`own ${i}`, Quorum.first(), to), (reply: any) =>
        assert.strictEqual(getText(reply), `own ${i}`)
      )
    )

  test("B11 BroadcastCallRace: each of 1 + 101 calls returns its own value", (at) =>
    Effect.andThen(startAll(at), ownValue()))

  test("B12 ClientKnowsOnlyOneServer: 1 + 101 calls to only node 1 succeed", (at) =>
    Effect.andThen(startAll(at), ownValue([1])))

  test("B13 OneServerIsDown: calls to only node 2 succeed while the leader is down", (at) =>
    Effect.andThen(startAll(at, [2, 3]), ownValue([2])))

  it.live("B21 Authentication: accepts signed requests and rejects unsigned ones", () =>
    Effect.gen(function* () {
      const { client, keyless } = yield* startSigning(kind, [], { size: 3, faults: "crash" })
      const submit = (text: string) =>
        Proofs.use((it) => it.submit({ text }, { ...LONG_TIMEOUT, policy: Quorum.all() })).pipe(
          Effect.map((replies) => replies.map(({ message }) => message.text))
        )
      const having = (layer: typeof client) => Proofs.layer.pipe(Layer.provide(layer))
      const ten = calls(10, (i) =>
        Effect.map(submit(`${i}`), (got) => assert.deepEqual(got, [`${i}`, `${i}`, `${i}`]))
      )
      const warm = Effect.retry(submit("warm"), Schedule.spaced(20))
      yield* Effect.andThen(warm, ten).pipe(Effect.provide(having(client)))
      const failed = yield* Effect.flip(submit("mine")).pipe(Effect.provide(having(keyless)))
      assert.match(String(failed), /bad_signature/)
    }).pipe(Effect.scoped)
  )
})
