import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { StateMachine } from "quorate"
import type { Attack } from "quorate/testing"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { ProposalSchema } from "../../gen/pbft/v1/pbft_pb.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import type { AnyHandler } from "../../src/server/engine/types/protocol.ts"
import { type Handler, runScenario, writer } from "../../test/simulation/pbft/byzantine.ts"
import { findSeed } from "../../test/support/seeds.ts"
import { prePrepare, read } from "./ordering.ts"
import { pbft } from "./protocol.ts"
import { initialState, NULL_DIGEST } from "./state.ts"
import { store } from "./store.ts"

/** Proposes the null batch, which every replica knows, to all backups except node 2. */
const attack: Attack.Attack = {
  toMember: ({ phase, to, body }) => {
    if (phase !== "prePrepare" || to === 2) return body
    const { batch: _, ...proposal } = fromBinary(ProposalSchema, body)
    return toBinary(ProposalSchema, proposal)
  }
}

it("4.2: a backup prepares only one batch, even if f + 1 replicas prepare another", () => {
  findSeed("f + 1 prepares for a batch after the backup had prepared another", 100, (seed) => {
    let isOutvoted = false
    const prepare: Handler = ({ self, votes }, correct) => {
      const hasPrepared = votes.all.some(({ from }: { from: number }) => from === self)
      isOutvoted ||= self === 2 && hasPrepared && votes.count > 1 && !votes.includesSelf
      return correct()
    }
    const { reason } = runScenario({ attack, seed, clients: [writer("a", 1)] }, { prepare })
    expect(reason, `seed ${seed}`).toBeUndefined()
    return isOutvoted
  })
})

it("4.4: a backup prepares only one batch in a slot that the NewView message covers", () => {
  const vote = (prepares: ReadonlyArray<{ from: number }>) =>
    getRules(prePrepare(store) as AnyHandler)[1]!.run({
      message: create(ProposalSchema, { view: 1, slot: 1, digest: NULL_DIGEST }),
      state: { ...initialState(), view: 1, viewStart: { stableSlot: 0, digests: [NULL_DIGEST] } },
      self: 3,
      system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
      lanes: { slots: { lowWatermark: 1, last: 8 } },
      bodyBytesMax: 1_024,
      seen: () => ({ all: prepares }),
      forward: { prepare: () => "prepares" }
    })
  expect([vote([{ from: 4 }]), vote([{ from: 3 }])]).toEqual(["prepares", []])
})

it("a replica fetches only the batches that the installed NewView message assigns", () => {
  const name = new Uint8Array(32)
  const state = { ...initialState(), viewStart: { stableSlot: 0, digests: [name, NULL_DIGEST] } }
  const { shouldFetch } = pbft(store).spec.stateful!
  const answers = [1, 2, 3].map((index) => shouldFetch!({ state, lane: "slots", index, name }))
  expect(answers).toEqual([true, false, false])
})

it("5.1: a read waits for the highest prepared slot, even above a gap", () => {
  const handler = read(store) as (context: object) => unknown
  const options = handler({
    message: StateMachine.encodeCall(Store.method.get, { key: "k" }),
    call: {},
    clock: { nowMs: 0 },
    state: { prepared: new Map([[3, {}]]) },
    lanes: { slots: { applied: 1 } },
    read: (_: unknown, options: unknown) => options
  })
  expect(options).toEqual({ index: 3 })
})
