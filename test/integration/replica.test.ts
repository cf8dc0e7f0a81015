/** `Replica.layer`: how it runs handlers that return Effects, and how it fails. */
import { assert, describe, it } from "@effect/vitest"
import { Context, Deferred, Effect, Exit, Fiber, Layer, Logger, Scope } from "effect"
import { RegisterNode } from "../../examples/register/node.ts"
import type { Disk } from "../../src/base/ports.ts"
import type { CallError } from "../../src/client/effect/CallError.ts"
import { ReplicaError } from "../../src/group/errors.ts"
import { HandlerError } from "../../src/protocol/HandlerError.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { CurrentMetrics } from "../../src/runtime/telemetry/Telemetry.ts"
import { Metrics } from "../../src/telemetry/registry.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Bracha, Kv, ReliableBroadcast } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"
import { MemoryDisk, makeMemberDisk } from "../support/storage/memoryDisk.ts"

/** Lets a test observe when a handler starts and when it is interrupted. */
class Ledger extends Context.Service<
  Ledger,
  { readonly entered: Deferred.Deferred<void>; readonly left: Deferred.Deferred<void> }
>()("test/Ledger") {}

const ONE = Uint8Array.of(1)
/** `read` with the key "wait" never replies, and signals its start and interruption to `Ledger`. */
const Waiting = Kv.protocol({
  put: ({ wait }) => wait,
  get: ({ wait }) => wait,
  info: ({ reply }) => reply({ value: ONE }),
  hint: ({ ignore }) => ignore("nothing"),
  tell: ({ ignore }) => ignore("nothing"),
  plain: ({ reply }) => reply({ value: ONE }),
  accept: ({ wait }) => wait,
  learn: ({ wait }) => wait,
  read: ({ message, reply }) =>
    Effect.gen(function* () {
      const { entered, left } = yield* Ledger
      if (message.key === "fail") {
        return yield* new HandlerError({ code: "aborted", detail: "as it was told" })
      }
      if (message.key === "throw") throw new Error("a bug in a handler")
      if (message.key !== "wait") return reply({ value: ONE })
      yield* Deferred.succeed(entered, undefined)
      return yield* Effect.onInterrupt(Effect.never, () => Deferred.succeed(left, undefined))
    })
})

const makeLedger = Effect.gen(function* () {
  const entered = yield* Deferred.make<void>()
  const left = yield* Deferred.make<void>()
  return Ledger.of({ entered, left })
})

/** Runs only node 1 of the group, with the given ledger. */
const waitingNode = (socketGroup: SocketGroup, ledger: Ledger["Service"]) =>
  Replica.layer(Waiting).pipe(
    Layer.provide(Layer.succeed(Ledger, ledger)),
    Layer.provide(socketGroup.member(1, { limits: { startWaitMs: 50 } }))
  )
const read = (key: string) =>
  Kv.use((it) => it.read({ key }, { policy: Quorum.first(), to: TO_NODE_1, timeout: 300_000 }))
const TO_NODE_1 = [1]
const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2"]

describe.each(KINDS)("an entry handler's Effect over %s", (kind) => {
  const socketGroup = SocketGroup.effect({ network: kind, size: 3 })

  it.live("can use its layer's services, and its failures reach the client", () =>
    Effect.gen(function* () {
      const it = yield* socketGroup
      yield* Layer.build(waitingNode(it, yield* makeLedger))
      const outcomeOf = (key: string) =>
        Effect.map(Effect.flip(read(key)), (failed) => (failed as CallError).outcomes[0])
      yield* Effect.gen(function* () {
        assert.deepStrictEqual((yield* read("a")).value, ONE)
        const failed = yield* outcomeOf("fail")
        assert.strictEqual(failed?.code, "aborted")
        assert.strictEqual(failed?.detail, "as it was told")
        assert.strictEqual((yield* outcomeOf("throw"))?.reason, "handler_threw")
        assert.deepStrictEqual((yield* read("a")).value, ONE)
      }).pipe(Effect.provide(Layer.provide(Kv.layer, it.client)))
    }).pipe(Effect.scoped)
  )

  it.live("is interrupted when the client cancels the call", () =>
    Effect.gen(function* () {
      const it = yield* socketGroup
      const ledger = yield* makeLedger
      yield* Layer.build(waitingNode(it, ledger))
      yield* Effect.gen(function* () {
        const call = yield* Effect.forkChild(read("wait"), { startImmediately: true })
        yield* Deferred.await(ledger.entered)
        yield* Fiber.interrupt(call)
        yield* Deferred.await(ledger.left)
      }).pipe(Effect.provide(Layer.provide(Kv.layer, it.client)))
    }).pipe(Effect.scoped)
  )

  it.live("is interrupted on shutdown, and the client's retry gets session_expired", () =>
    Effect.gen(function* () {
      const it = yield* socketGroup
      const ledger = yield* makeLedger
      const scope = yield* Scope.make()
      yield* Layer.buildWithScope(waitingNode(it, ledger), scope)
      yield* Effect.gen(function* () {
        const call = yield* Effect.forkChild(read("wait"), { startImmediately: true })
        yield* Deferred.await(ledger.entered)
        yield* Scope.close(scope, Exit.void)
        yield* Deferred.await(ledger.left)
        assert.isUndefined(call.pollUnsafe())
        yield* Layer.build(waitingNode(it, yield* makeLedger))
        const failed = (yield* Effect.flip(Fiber.join(call))) as CallError
        assert.strictEqual(failed.outcomes[0]?.reason, "session_expired")
      }).pipe(Effect.provide(Layer.provide(Kv.layer, it.client)))
    }).pipe(Effect.scoped)
  )
})

describe("Replica.layer", () => {
  const failureOf = (layer: Layer.Layer<never, ReplicaError>) =>
    Effect.map(Effect.flip(Effect.scoped(Layer.build(layer))), (failed) => {
      assert.instanceOf(failed, ReplicaError)
      return failed.message
    })

  it.effect("fails if the node is not a member of the group", () =>
    Effect.gen(function* () {
      const { node } = yield* SocketGroup.effect({ network: "memory", size: 3 })
      assert.strictEqual(
        yield* failureOf(node(4, Bracha)),
        'node 4 of group "demo": unknown node ID; expected one of 1, 2, 3'
      )
    })
  )

  it.effect("fails if a durable node has no data directory", () =>
    Effect.gen(function* () {
      const { node } = yield* SocketGroup.effect({ network: "memory", size: 3, durable: true })
      assert.match(
        yield* failureOf(node(1, Bracha)),
        /missing data directory, which a durable group requires/
      )
    })
  )

  it.effect("fails if it is given the same protocol twice", () =>
    Effect.gen(function* () {
      const { node } = yield* SocketGroup.effect({ network: "memory", size: 3 })
      assert.match(
        yield* failureOf(node(1, Bracha, Bracha)),
        /duplicate protocol \S+ReliableBroadcast/
      )
    })
  )

  it.effect("fails if its address is already in use", () =>
    Effect.gen(function* () {
      const { node } = yield* SocketGroup.effect({ network: "memory", size: 3 })
      yield* Layer.build(node(1, Bracha))
      assert.match(yield* failureOf(node(1, Bracha)), /address \S+: address already in use; /)
    }).pipe(Effect.scoped)
  )
})

it.effect("a node warns if its protocol persists state but the group is not durable", () =>
  Effect.gen(function* () {
    const lines: Array<unknown> = []
    const logger = Logger.make(({ message, logLevel }) => lines.push(`${logLevel} ${message}`))
    const { node } = yield* SocketGroup.effect({ network: "memory", size: 3 })
    const run = (layer: ReturnType<typeof node>) =>
      Effect.provideService(Layer.build(layer), Logger.CurrentLoggers, new Set([logger]))
    yield* run(node(1, Bracha))
    assert.notMatch(lines.join("\n"), /restart/)
    yield* run(node(2, RegisterNode))
    assert.strictEqual(
      lines.at(-1),
      "Warn node 2: group is not durable: register.v1.Register will lose its persisted state " +
        'on restart; set "durable": true in the group file'
    )
  }).pipe(Effect.scoped)
)

describe("a durable node", () => {
  const member = (
    socketGroup: SocketGroup,
    disk: Disk,
    onHalt: (failure: ReplicaError) => void = () => {}
  ) => Replica.layer(Bracha).pipe(Layer.provide(socketGroup.member(1, { disk, onHalt })))
  const alone = { size: 1, f: 0, durable: true }
  const call = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }, LONG_TIMEOUT))

  it.live("serves the same client after each restart", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: "memory", ...alone })
      const disk = makeMemberDisk()
      yield* Effect.gen(function* () {
        for (let life = 0; life < 3; life++) {
          const reply = yield* call.pipe(Effect.provide(Layer.fresh(member(socketGroup, disk))))
          assert.strictEqual(reply.text, "a")
        }
      }).pipe(Effect.provide(Layer.provide(ReliableBroadcast.layer, socketGroup.client)))
    })
  )

  it.live("reports WAL replay progress to readiness probes without blocking them", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: "memory", ...alone })
      class SlowDisk extends MemoryDisk {
        override read(name: string): Uint8Array {
          for (const untilMs = performance.now() + 100; performance.now() < untilMs;);
          return super.read(name)
        }
      }
      const disk = new SlowDisk({ later: setImmediate })
      EpochStore.format(disk)
      yield* call.pipe(
        Effect.provide(Layer.fresh(member(socketGroup, disk))),
        Effect.provide(Layer.provide(ReliableBroadcast.layer, socketGroup.client))
      )
      const metrics = new Metrics()
      const progressReported = eventually(() =>
        assert.match(
          metrics.getNotReadyReason()!,
          /^node 1 of group demo is replaying its write-ahead log: \d+%$/
        )
      )
      yield* Layer.build(member(socketGroup, disk)).pipe(
        Effect.provideService(CurrentMetrics, metrics)
      )
      yield* Effect.promise(() => progressReported)
      assert.isUndefined(metrics.getNotReadyReason())
    }).pipe(Effect.scoped)
  )

  it.live("repairs corruption that the scrubber finds, and restarts from the repaired log", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: "memory", ...alone })
      const client = Layer.provide(ReliableBroadcast.layer, socketGroup.client)
      const disk = makeMemberDisk()
      const warnings: Array<string> = []
      const logger = Logger.make(({ logLevel, message }) => {
        if (logLevel === "Warn") warnings.push(String(message))
      })
      const scrubbed = socketGroup.member(1, {
        disk,
        limits: { scrubPauseMs: 0 }
      })
      const node = Replica.layer(Bracha).pipe(Layer.provide([scrubbed, Logger.layer([logger])]))
      yield* Effect.gen(function* () {
        yield* call
        const name = "wal-0000000001"
        disk.create(name, disk.read(name).with(0, 0))
        yield* Effect.promise(() => eventually(() => assert.notInclude(disk.list(), name)))
      }).pipe(Effect.provide(Layer.fresh(node)), Effect.provide(client))
      assert.match(warnings.join(), /^node 1: log corruption detected: memory\/wal-0000000001: /)
      const reply = yield* call.pipe(Effect.provide(Layer.fresh(node)), Effect.provide(client))
      assert.strictEqual(reply.text, "a")
    }).pipe(Effect.scoped)
  )

  it.live("halts when its disk fails, and calls `onHalt`", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: "memory", ...alone })
      const halted = yield* Deferred.make<ReplicaError>()
      class FullDisk extends MemoryDisk {
        override append(...[, , done]: Parameters<Disk["append"]>): void {
          setImmediate(done, "no space left on device")
        }
      }
      const disk = new FullDisk({ later: setImmediate })
      EpochStore.format(disk)
      const node = member(socketGroup, disk, (failure) =>
        Deferred.doneUnsafe(halted, Exit.succeed(failure))
      )
      yield* Layer.build(node)
      yield* Effect.forkScoped(
        call.pipe(Effect.provide(Layer.provide(ReliableBroadcast.layer, socketGroup.client)))
      )
      const failure = yield* Deferred.await(halted)
      assert.match(failure.message, /^node 1 of group "demo": halted: .*no space left on device; /)
    }).pipe(Effect.scoped)
  )
})

describe("a node in development mode", () => {
  const Odd = (draw: () => number) =>
    ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: ({ message, forward }) => forward.ready({ text: `${message.text}${draw()}` }),
      ready: ({ message, reply }) => reply({ text: message.text })
    })
  const answer = (development: boolean) =>
    Effect.gen(function* () {
      let drawn = 0
      const socketGroup = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
      const member = socketGroup.member(1, { development })
      const node = Replica.layer(Odd(() => ++drawn)).pipe(Layer.provide(member))
      yield* Layer.build(node)
      return yield* ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }, LONG_TIMEOUT)).pipe(
        Effect.map(({ text }) => text),
        Effect.catch((failed: CallError) => Effect.succeed(failed.message)),
        Effect.provide(Layer.provide(ReliableBroadcast.layer, socketGroup.client))
      )
    }).pipe(Effect.scoped)

  it.live("runs phase handlers twice to detect nondeterminism", () =>
    Effect.gen(function* () {
      assert.strictEqual(yield* answer(false), "a1")
      assert.match(yield* answer(true), /is not deterministic/)
    })
  )
})
