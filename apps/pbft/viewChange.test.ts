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
import { getWindow } from "./checkpoints.ts"
import { ATTACKS } from "./cli/attacks.ts"
import { findTimeToAdopt } from "./ordering.ts"
import { type Durable, evolve, initialState, initialVolatile } from "./state.ts"
import { onStart, suspect, tick } from "./viewChange.ts"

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
  add(state, { record: { case: "stable", value: { round: 4 } } })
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

it("onStart checkpoints a state inherited from the previous epoch, but no later state", () => {
  const boot = (state: Durable) =>
    onStart(250)({
      state: { ...state, ...initialVolatile() },
      lanes: { slots: { applied: 17 } },
      update: { timer: () => "starts" },
      setTimer: () => "looks",
      snapshot: () => ({ index: 17 }),
      offer: () => "offers",
      forward: { checkpoint: () => "vouches" }
    } as unknown as Parameters<ReturnType<typeof onStart>>[0])
  assert.deepStrictEqual(boot(initialState()), [
    "starts",
    "looks",
    ["offers", [], ["vouches", []]]
  ] as never)
  // This replica has executed slots in this epoch, although the new view resets `next` to slot 1.
  const state = initialState()
  add(state, { record: { case: "accepted", value: { slot: 17 } } })
  add(state, { record: { case: "viewInstalled", value: { view: 1 } } })
  assert.deepStrictEqual(boot(state), ["starts", "looks", []] as never)
})

describe.each([4, 16])("tick of a replica that is behind a checkpoint (%d replicas)", (size) => {
  const members = Array.from({ length: size }, (_, rank) => rank + 1)
  const system = makeQuorumSystem(members, "byzantine")
  const window = getWindow(system)
  const applied = 10

  /** Returns the slots of the checkpoints that one tick fetches. */
  const listFetches = (
    lag: number,
    appliedSinceLastTick: number,
    { length = 0, waitedMs = 0, lagBefore = lag } = {}
  ): ReadonlyArray<number> => {
    const steps = tick(250)({
      state: {
        ...initialState(),
        ...initialVolatile(),
        offered: { index: applied + lag, length },
        catchUp: {
          lag: {
            applied: applied - appliedSinceLastTick,
            behind: lagBefore
          },
          waitedMs
        }
      },
      system,
      lanes: { slots: { applied, fetching: 0 } },
      calls: { after: () => [], count: 0, endedCount: 0 },
      bodyBytesMax: 1_024,
      update: { timer: () => [], throughput: () => [], catchUp: () => [], postponed: () => [] },
      isConnected: () => true,
      arrivedBytes: () => 0,
      setTimer: () => [],
      fetch: ({ index }: { index: number }) => index
    } as unknown as Parameters<ReturnType<typeof tick>>[0])
    return (steps as unknown as ReadonlyArray<number>).flat()
  }

  it("fetches a checkpoint that is more than one window ahead, even while it applies slots", () => {
    assert.deepStrictEqual(listFetches(window + 1, 1), [applied + window + 1])
  })

  it("does not fetch a distant checkpoint while it reduces its lag", () => {
    assert.deepStrictEqual(listFetches(window + 1, 1, { lagBefore: window + 2 }), [])
  })

  it("does not fetch a checkpoint within one window while it applies slots", () => {
    assert.deepStrictEqual(listFetches(window, 1), [])
  })

  it("fetches a checkpoint within one window if it applied no slot since the last tick", () => {
    assert.deepStrictEqual(listFetches(1, 0), [applied + 1])
  })

  it("fetches a large checkpoint only after a pause of a quarter of its transfer", () => {
    assert.deepStrictEqual(listFetches(1, 0, { length: 100 * 2 ** 20, waitedMs: 500 }), [])
    assert.deepStrictEqual(listFetches(1, 0, { length: 100 * 2 ** 20, waitedMs: 750 }), [
      applied + 1
    ])
  })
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
