/** P14: a slow state machine does not block voting. Runs over the in-memory transport. */
import { assert, it } from "@effect/vitest"
import { Context, Deferred, Effect, Layer } from "effect"
import * as Quorum from "../../src/quorum/Policy.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { CommandSchema, NoteSchema, Slots } from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { makeMemberDisk } from "../support/storage/memoryDisk.ts"

/** A gate that every command waits for before it is applied. */
class Store extends Context.Service<Store, Deferred.Deferred<void>>()("test/Store") {}

const CALLS = 40

const Log = Slots.protocol(
  {
    state: () => ({ next: 1 }),
    record: NoteSchema,
    evolve: (state, { next }) => {
      state.next = Math.max(state.next, next)
    },
    lanes: { slots: { window: 64 } },
    stateMachine: {
      command: CommandSchema,
      initial: (): Array<string> => [],
      apply: (_, { text }) =>
        Effect.gen(function* () {
          yield* Deferred.await(yield* Store)
          return (log) => ({ slot: log.push(text) })
        })
    }
  },
  {
    submit: ({ message, call, self, state, forward, refuse }) =>
      self === 1
        ? forward.accept({ slot: state.next, command: message, call })
        : refuse.redirect(1),
    accept: {
      lane: "slots",
      index: (m) => m.slot,
      each: ({ message, persist, forward }) => [
        persist({ next: message.slot + 1 }),
        forward.learn(message)
      ]
    },
    learn: {
      lane: "slots",
      index: (m) => m.slot,
      each: ({ votes, system, apply, wait }) => {
        const { command, call } = votes.value
        return votes.agreed(system.quorum) ? apply(command ?? {}, { call }) : wait
      }
    }
  }
)

it.live("P14: a node keeps voting while its state machine is blocked, then catches up", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 3, durable: true })
    const free = yield* Deferred.make<void>()
    const stuck = yield* Deferred.make<void>()
    yield* Deferred.succeed(free, undefined)
    const node = (id: number, store: Deferred.Deferred<void>) =>
      Replica.layer(Log).pipe(
        Layer.provide(Layer.succeed(Store, store)),
        Layer.provide(group.member(id, { disk: makeMemberDisk() })),
        Layer.fresh
      )
    yield* Layer.build(node(1, free))
    // A quorum needs both running nodes, and node 2 blocks on its first command.
    yield* Layer.build(node(2, stuck))
    yield* Effect.gen(function* () {
      const slots = yield* Slots
      for (let i = 1; i <= CALLS; i++) {
        const reply = yield* slots.submit({ text: `${i}` }, { policy: Quorum.first() })
        assert.equal(reply.slot, i)
      }
      yield* Deferred.succeed(stuck, undefined)
      const both = yield* slots.submit({ text: "last" }, { policy: Quorum.threshold(2) })
      assert.deepEqual(
        both.map(({ from, message }) => [from, message.slot]),
        [
          [1, CALLS + 1],
          [2, CALLS + 1]
        ]
      )
    }).pipe(Effect.provide(Slots.layer.pipe(Layer.provide(group.client))))
  })
)

it.live("a single node reapplies its commands when it restarts", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0, durable: true })
    const free = yield* Deferred.make<void>()
    yield* Deferred.succeed(free, undefined)
    const disk = makeMemberDisk()
    for (const slot of [1, 2]) {
      const node = Replica.layer(Log).pipe(
        Layer.provide(Layer.succeed(Store, free)),
        Layer.provide(group.member(1, { disk })),
        Layer.fresh
      )
      yield* Effect.gen(function* () {
        yield* Layer.build(node)
        const reply = yield* Slots.use((it) =>
          it.submit({ text: "a" }, { ...LONG_TIMEOUT, policy: Quorum.first() })
        )
        assert.equal(reply.slot, slot)
      }).pipe(Effect.provide(Layer.fresh(Layer.provide(Slots.layer, group.client))), Effect.scoped)
    }
  })
)
