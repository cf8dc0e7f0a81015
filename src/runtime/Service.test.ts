/** Tests how a service client submits calls to the call table and shares links. */
import { assert, describe, it } from "@effect/vitest"
import { Duration, Effect, Layer, Stream } from "effect"
import { Kv, type KvClient } from "../../test/support/golden/ts/kv/v1/kv_quorate.ts"
import { ReliableBroadcast } from "../../test/support/protocols/services.ts"
import type { CallPort, CallSpec } from "../client/callTypes.ts"
import type { CallError } from "../client/effect/CallError.ts"
import { Group } from "../group/Group.ts"
import type { HandlerError } from "../protocol/HandlerError.ts"
import * as Quorum from "../quorum/Policy.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { makeClient } from "./client/callFunctions.ts"
import * as Interceptor from "./Interceptor.ts"
import { Transport } from "./transport/Transport.ts"

/** Creates a client on a fake call table that records every call. */
const recorder = () => {
  const specs: Array<CallSpec<any, any>> = []
  const port: CallPort = {
    system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
    nodes: () => [],
    start: (spec) => {
      specs.push(spec)
      spec.done({ ok: true, value: "answer" as any })
      return () => {}
    }
  }
  return { specs, kv: makeClient(Kv.descriptor, port) as KvClient, port }
}
/** Mocks the nodes' responses, in node order. A string is the text of a successful reply. */
const mockReplies = (...texts: ReadonlyArray<string | HandlerError>) =>
  ReliableBroadcast.mock({
    broadcast: (_, node) => {
      const text = texts[node - 1]
      return typeof text === "string" ? { text } : text
    }
  })
const broadcast = Effect.flatMap(ReliableBroadcast, (rb) => rb.broadcast({ text: "m" }))

describe("service client default policies", () => {
  it.effect("a multiparty call returns the reply on which f + 1 nodes agree", () =>
    Effect.gen(function* () {
      const { text } = yield* broadcast
      assert.equal(text, "a")
    }).pipe(Effect.provide(mockReplies("x", "a", "y", "a")))
  )
  it.effect("a multiparty call fails when all replies differ", () =>
    Effect.gen(function* () {
      const { needed, received } = yield* Effect.flip(broadcast)
      assert.deepEqual([needed, received], [2, 1])
    }).pipe(Effect.provide(mockReplies("a", "b", "c", "d")))
  )
  it.effect("a multiparty call does not trust many matching replies of little weight", () =>
    Effect.gen(function* () {
      const nodes = ReliableBroadcast.mock(
        { broadcast: (_, node) => ({ text: node <= 3 ? "forged" : "a" }) },
        { weights: [1, 1, 1, 3, 4] }
      )
      assert.equal((yield* Effect.provide(broadcast, nodes)).text, "a")
    })
  )
  it.effect("a quorum call returns the replies of a quorum", () =>
    Effect.gen(function* () {
      const kv = yield* Kv
      const votes = yield* kv.read({ key: "" })
      assert.deepEqual(
        votes.map(({ from }) => from),
        [1, 2, 3]
      )
    }).pipe(Effect.provide(Kv.mock({ read: () => ({}) })))
  )
})

describe("service client calls", () => {
  it.effect("starts a new call with its deadline and targets each time the Effect runs", () =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const call = kv.put({ key: "k" }, { timeout: 250, to: [3, 1, 3] })
      assert.lengthOf(specs, 0)
      yield* call
      yield* call
      assert.lengthOf(specs, 2)
      const [first, second] = specs
      assert.equal(first!.timeoutMs, 250)
      assert.deepEqual(first!.targets, [1, 3])
      assert.strictEqual(first!.targets, second!.targets, "one array per configuration")
      assert.strictEqual(first!.body(1), first!.body(3), "encoded once")
      yield* kv.put({})
      assert.equal(specs[2]!.timeoutMs, 5_000)
      assert.deepEqual(specs[2]!.targets, [1, 2, 3, 4])
    })
  )
  it.effect("lets an intercepted call to the whole group follow membership changes", () =>
    Effect.gen(function* () {
      const { specs, kv, port } = recorder()
      yield* kv.put({}).pipe(Interceptor.around((call, next) => next(call)))
      // The call table retargets a call to the next epoch only if it uses this exact array.
      assert.strictEqual(specs[0]!.targets, port.system.members)
    })
  )
  it.effect("uses the current targets when the caller mutates its array between calls", () =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const to = [1, 2]
      yield* kv.put({}, { to })
      to[1] = 3
      yield* kv.put({}, { to })
      assert.deepEqual(specs[1]!.targets, [1, 3])
    })
  )
  it.effect("passes the call type and targets of RPC, unicast and multicast methods", () =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      yield* kv.info(2, {})
      yield* kv.tell(3, {})
      yield* kv.hint({})
      assert.deepEqual(
        specs.map(({ call, targets }) => [call, targets.join()]),
        [
          ["rpc", "2"],
          ["unicast", "3"],
          ["multicast", "1,2,3,4"]
        ]
      )
    })
  )
  it.effect("fails a call with an invalid request or options without sending it", () =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const wrong = yield* Effect.flip(kv.put({ mode: 1.5 as 1 }))
      assert.include(wrong.message, "[invalid_argument] kv.v1.Kv/Put")
      assert.include(wrong.message, "kv.v1.PutRequest.mode")
      const half = yield* Effect.flip(kv.put({ key: "\u{1f600}".slice(0, 1) }))
      assert.include(half.message, "invalid string in key: unpaired")
      const unknown = yield* Effect.flip(kv.put({}, { to: [1, 9] }))
      assert.include(unknown.message, "unknown node 9: expected one of 1, 2, 3, 4")
      const nobody = yield* Effect.flip(kv.put({}, { to: [] }))
      assert.include(nobody.message, '"to" is empty')
      const other = yield* Effect.flip(kv.info(5, {}))
      assert.include(other.message, "unknown node 5")
      assert.lengthOf(specs, 0)
    })
  )
})

/** A transport that records the dialed addresses and never responds. */
const silent = (dialled: Array<string>) =>
  Layer.succeed(Transport, {
    dial: (address) => {
      dialled.push(address)
      const nothing = () => {}
      return {
        remote: address,
        backlogBytes: 0,
        send: nothing,
        markAuthenticated: nothing,
        close: nothing
      }
    },
    listen: () => Effect.fail({ reason: "nobody listens here", hint: "" })
  } as Transport["Service"])
const group = (port: number) =>
  Group.layer({
    group: `g${port}`,
    faults: "crash",
    durable: false,
    nodes: [1, 2, 3].map((id) => ({ id, address: `127.0.0.1:${port + id}` }))
  })

describe("service client links", () => {
  it.effect("are shared by services of the same group", () =>
    Effect.gen(function* () {
      const dialled: Array<string> = []
      const clients = Layer.merge(Kv.layer, ReliableBroadcast.layer)
      yield* Layer.build(clients.pipe(Layer.provide(group(7000)), Layer.provide(silent(dialled))))
      assert.deepEqual(dialled, ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])
    }).pipe(Effect.scoped)
  )
  it.effect("are not shared between groups, even for the same service", () =>
    Effect.gen(function* () {
      const dialled: Array<string> = []
      const second = ReliableBroadcast.named("second")
      const clients = Layer.mergeAll(
        ReliableBroadcast.layer.pipe(Layer.provide(group(7000))),
        second.layer.pipe(Layer.provide(group(7100))),
        Kv.layer.pipe(Layer.provide(group(7200)))
      )
      yield* Layer.build(clients.pipe(Layer.provide(silent(dialled))))
      assert.lengthOf(new Set(dialled), 9)
    }).pipe(Effect.scoped)
  )
})

describe("service client durations", () => {
  const MALFORMED = "2s" as Duration.Input
  it.effect.each<[Duration.Input, number]>([
    [250, 250],
    ["2 seconds", 2_000],
    ["1 hour", 3_600_000],
    ["1500 micros", 1.5],
    [Duration.minutes(1), 60_000],
    [{ seconds: 1, milliseconds: 5 }, 1_005]
  ])("converts %s to milliseconds, also for interceptors", ([duration, millis]) =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const call = kv.read({}, { timeout: duration, hedge: duration })
      yield* call
      yield* call.pipe(
        Interceptor.around((call, next) => next({ ...call, timeoutMs: call.timeoutMs / 2 }))
      )
      assert.deepEqual(
        specs.flatMap(({ timeoutMs, hedgeMs }) => [timeoutMs, hedgeMs]),
        [millis, millis, millis / 2, millis]
      )
    })
  )
  it.effect.each<[Duration.Input, string]>([
    [0, "0 ms"],
    [Number.NaN, "NaN ms"],
    [MALFORMED, '"2s"'],
    ["-1 second", '"-1 second"'],
    ["61 minutes", '"61 minutes"'],
    [Duration.infinity, "Infinity ms"]
  ])("rejects the timeout %s in every form of call", ([timeout, shown]) =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const calls: ReadonlyArray<Effect.Effect<unknown, CallError>> = [
        kv.put({}, { timeout }),
        kv.info(1, {}, { timeout }),
        kv.read.perNode(() => ({}), { timeout }),
        Stream.runDrain(kv.read.replies({}, { timeout })),
        Stream.runDrain(kv.read.correctable({}, { timeout }))
      ]
      for (const call of calls) {
        const { code, message } = yield* Effect.flip(call)
        assert.equal(code, "invalid_argument")
        assert.include(message, `invalid timeout ${shown}: expected more than 0`)
      }
      assert.lengthOf(specs, 0)
    })
  )
  it.effect("accepts a zero or infinite hedge, but not a negative or malformed one", () =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      for (const hedge of [Duration.zero, Duration.infinity]) yield* kv.read({}, { hedge })
      for (const hedge of [-1, Number.NaN, MALFORMED]) {
        const { message } = yield* Effect.flip(kv.read({}, { hedge }))
        assert.match(message, /invalid_argument.*invalid hedge .*: expected 0 or more/)
      }
      assert.deepEqual(
        specs.map(({ hedgeMs }) => hedgeMs),
        [0, Number.POSITIVE_INFINITY]
      )
    })
  )
})

describe("service client options", () => {
  it.effect.each([Quorum.all(), Quorum.all])("rejects a policy in place of the options", (policy) =>
    Effect.gen(function* () {
      const { specs, kv } = recorder()
      const options = policy as {}
      const calls: ReadonlyArray<Effect.Effect<unknown, CallError>> = [
        kv.put({}, options),
        kv.read({}, options),
        kv.read({}, options).pipe(Interceptor.around((call, next) => next(call))),
        kv.read.perNode(() => ({}), options),
        Stream.runDrain(kv.read.replies({}, options)),
        Stream.runDrain(kv.read.correctable({}, options))
      ]
      for (const call of calls) {
        const { code, message } = yield* Effect.flip(call)
        assert.equal(code, "invalid_argument")
        assert.include(message, "{ policy: Quorum.majority() }")
      }
      assert.lengthOf(specs, 0)
    })
  )
})
