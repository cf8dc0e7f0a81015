/** Clients and nodes in a group whose learners trust different members. */
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Layer } from "effect"
import type { GroupConfig } from "../../src/group/Group.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { RED_AND_BLUE } from "../support/hetpaxos/learners.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const { learners, agree } = RED_AND_BLUE
const bytes = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text))
const getText = (reply: { readonly value: Uint8Array }) => Buffer.from(reply.value).toString()

/** Nodes 1 and 5 collude on a false reply. The correct nodes reply once `release` completes. */
const read = (shape: Partial<GroupConfig>, release: Deferred.Deferred<void>) =>
  Effect.gen(function* () {
    const { node, client } = yield* SocketGroup.effect({
      network: "memory",
      size: 5,
      faults: "byzantine",
      ...shape
    })
    const asked = yield* Effect.forEach([1, 5], () => Deferred.make<void>())
    for (const id of [1, 2, 3, 4, 5]) {
      const byzantineReplied = asked[[1, 5].indexOf(id)]
      const protocol = Kv.protocol({
        ...unusedHandlers,
        read: ({ reply }) =>
          byzantineReplied === undefined
            ? Effect.as(Deferred.await(release), reply({ value: bytes("truth") }))
            : Effect.as(
                Deferred.succeed(byzantineReplied, undefined),
                reply({ value: bytes("lie") })
              ),
        info: ({ system, reply }) => reply({ value: bytes(system.learner ?? "none") })
      })
      yield* Layer.build(node(id, protocol))
    }
    const call = yield* Kv.use((kv) =>
      kv.read({ key: "k" }, { ...LONG_TIMEOUT, policy: Quorum.matching(getText) })
    ).pipe(Effect.provide(Kv.layer), Effect.provide(client), Effect.forkChild)
    for (const one of asked) yield* Deferred.await(one)
    return { client, answer: Effect.map(Fiber.join(call), getText) }
  })

describe("when two of five nodes are Byzantine", () => {
  it.live("a client that waits for f + 1 matching replies accepts the false value", () =>
    Effect.gen(function* () {
      const { answer } = yield* read({ f: 1 }, yield* Deferred.make<void>())
      assert.strictEqual(yield* answer, "lie")
    })
  )

  it.live("a client whose learner trusts only one of them returns the correct value", () =>
    Effect.gen(function* () {
      const release = yield* Deferred.make<void>()
      const { answer, client } = yield* read({ learners, agree }, release)
      yield* Deferred.succeed(release, undefined)
      assert.strictEqual(yield* answer, "truth")
      const views = Effect.forEach([4, 5], (id) => Kv.use((kv) => kv.info(id, {}, LONG_TIMEOUT)))
      const seen = yield* views.pipe(Effect.provide(Kv.layer), Effect.provide(client))
      assert.deepStrictEqual(seen.map(getText), ["red", "blue"])
    })
  )
})

it.live("a node fails to start if a learner's quorums may share no correct node", () =>
  Effect.gen(function* () {
    const of = [1, 2, 3, 4, 5]
    const { node } = yield* SocketGroup.effect({
      network: "memory",
      size: 5,
      faults: "byzantine",
      learners: { red: { quorum: { needed: 3, of } } },
      agree: [{ learners: ["red"], while: { needed: 4, of } }]
    })
    const { message } = yield* Effect.flip(Layer.build(node(1, Kv.protocol(unusedHandlers))))
    const missed =
      /^node 1 .*: the "red" quorum \{.*\} and the "red" quorum \{.*\} do not intersect /
    assert.match(message, missed)
    assert.match(message, / in a node that is guaranteed to be correct; increase "needed" for one /)
  })
)
