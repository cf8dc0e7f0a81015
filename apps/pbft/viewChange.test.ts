/** Tests view changes, including those in which replicas time out at different moments. */
import { create, type MessageInitShape } from "@bufbuild/protobuf"
import { assert, describe, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { RecordSchema, type ViewChangeMessage } from "../../gen/pbft/v1/pbft_pb.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import type { AnyHandler } from "../../src/server/engine/types/protocol.ts"
import {
  expectTolerated,
  expectView,
  put,
  startAfter
} from "../../test/simulation/pbft/byzantine.ts"
import { ATTACKS } from "./cli/attacks.ts"
import { findTimeToAdopt } from "./ordering.ts"
import { type Durable, evolve, initialState, initialVolatile } from "./state.ts"
import { suspect } from "./viewChange.ts"

const client = Effect.andThen(put("x", "a"), expectView(1))

it.effect.each([90, 100, 105, 230])("4.4: one view change suffices for a call at %d ms", (ms) =>
  expectTolerated({ attack: ATTACKS["silent"]!, clients: [startAfter(ms, client)], seed: ms + 1 })
)

const add = (state: Durable, init: MessageInitShape<typeof RecordSchema>): void => {
  const { record } = create(RecordSchema, init)
  evolve[record.case!](state, record.value as never)
}

it("4.3: a stable checkpoint discards earlier slots, and a new view starts above it", () => {
  const state = initialState()
  for (let slot = 1; slot <= 6; slot++) {
    add(state, { record: { case: "accepted", value: { slot } } })
    add(state, { record: { case: "prepared", value: { index: slot } } })
  }
  add(state, { record: { case: "discarded", value: 4 } })
  assert.deepStrictEqual([...state.prepared.keys()], [5, 6])
  assert.deepStrictEqual(
    [...state.batches.values()].map(({ slot }) => slot),
    [5, 6]
  )
  add(state, { record: { case: "viewInstalled", value: { view: 1, stableSlot: 4 } } })
  assert.strictEqual(state.next, 5)
})

it("4.4: a ViewChange message omits the votes that a certificate does not need", () => {
  const members = [1, 2, 3, 4]
  const state = { ...initialState(), ...initialVolatile() }
  const votes = members.map((author) => ({ author }))
  add(state, { record: { case: "stable", value: { round: 4, votes } } })
  add(state, { record: { case: "prepared", value: { index: 5, votes } } })
  const steps = getRules(suspect as AnyHandler)[1]!.run({
    state,
    system: makeQuorumSystem(members, "byzantine"),
    votes: { highestRound: () => 1 },
    persist: { viewChangeStarted: () => undefined },
    report: () => undefined,
    forward: { viewChange: (sent: ViewChangeMessage) => sent }
  }) as ReadonlyArray<ViewChangeMessage | undefined>
  const { stable, prepared } = steps.find(Boolean)!
  assert.deepStrictEqual([stable!.votes.length, prepared[0]!.votes.length], [3, 3])
})

describe("4.6: a new primary whose clock shows 500 s", () => {
  it.each([
    ["adopts the time of f + 1 replicas that are behind", [0, 80_000, 1], 80_000],
    ["adopts the time of f + 1 replicas that are ahead", [0, 1e300, 900_000], 900_000],
    ["ignores a single distant estimate", [0, 501_000, 900_000], undefined],
    ["ignores distant estimates on opposite sides", [0, 80_000, 900_000], undefined],
    ["ignores missing and invalid estimates", [0, Number.NaN, 80_000], undefined]
  ])("%s", (_, estimates, expected) => {
    const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
    const votes = estimates.map((timeMs, i) => ({ from: i + 2, message: { timeMs } }))
    const adopted = findTimeToAdopt({ view: 1, time: undefined }, system, votes, 500_000)
    assert.strictEqual(adopted?.timeMs, expected)
  })
})
