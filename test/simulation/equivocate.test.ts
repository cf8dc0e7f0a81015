/** Tests `Attack.equivocate` with a primary that equivocates and votes for both of its values. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Attack, Simulation } from "quorate/testing"
import { NormalCase } from "../../apps/pbft/normalCase.ts"
import { Normal, OrderedSchema } from "../../gen/pbft/v1/normal_quorate.ts"
import { hasVoted } from "../support/protocols/buggyBroadcast.ts"
import { mutateHandlers } from "../support/protocols/mutateHandlers.ts"
import { withQuorum } from "../support/protocols/withQuorum.ts"

const attack = Attack.equivocate(Normal, {
  prePrepare: (m) => (m.amount === 7 ? { amount: 100 } : undefined),
  prepare: (_, { prePrepare }) => prePrepare,
  commit: (_, { prePrepare }) => prePrepare
})
const check = (protocol: typeof NormalCase) =>
  Simulation.check(
    protocol,
    {
      nodes: 4,
      byzantine: { nodes: [1], attack },
      // This protocol has no view change, so a faulty primary can block it.
      allowBlocking: true,
      mayLag: true,
      runs: 5,
      calls: { add: [{ amount: 1 }, { amount: 7 }] }
    },
    (run) => run.agreement("add", ({ sum }) => sum)
  )

it.effect("Attack.equivocate breaks agreement with quorums of f + 1, but not of 2f + 1", () =>
  Effect.gen(function* () {
    const weak = withQuorum(NormalCase.spec, ["prepare", "commit"], "oneCorrect")
    // Each replica commits only once, so that the run gets as far as conflicting decisions.
    const spec = mutateHandlers(weak, ["prepare", "commit"], (context, run) => {
      const isDone = hasVoted(context.self, context.seen("commit"))
      return run(isDone ? { ...context, forward: { commit: () => [] } } : context)
    })
    const { reason } = yield* Effect.flip(check({ ...NormalCase, spec }))
    expect(reason).toMatch(/agreement|conflicting commands were decided/)
    yield* check(NormalCase)
  })
)

it("Attack.equivocate sends the forged value to alternating halves of the group", () => {
  const memory = new Map<string, object>()
  const amountSentTo = (phase: string, rank: number, slot: number) => {
    const body = toBinary(OrderedSchema, create(OrderedSchema, { slot, amount: 7 }))
    const place = { lane: "slots", index: slot, round: 0, memory }
    const sent = attack.toMember({ to: rank + 1, phase, body, rank, ...place })
    return fromBinary(OrderedSchema, sent!).amount
  }
  const ranks = [1, 2, 3]
  // The primary has not equivocated in `prePrepare` yet, so its votes are unchanged.
  expect(ranks.map((rank) => amountSentTo("prepare", rank, 1))).toEqual([7, 7, 7])
  expect(ranks.map((rank) => amountSentTo("prePrepare", rank, 1))).toEqual([100, 7, 100])
  expect(ranks.map((rank) => amountSentTo("prepare", rank, 1))).toEqual([100, 7, 100])
  expect(ranks.map((rank) => amountSentTo("prePrepare", rank, 2))).toEqual([7, 100, 7])
})
