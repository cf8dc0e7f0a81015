import { create, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { CommandSchema } from "../../../examples/tendermint/gen/tendermint/v1/tendermint_pb.ts"
import { Tendermint } from "../../../examples/tendermint/gen/tendermint/v1/tendermint_quorate.ts"
import { getNextSchedule, TendermintNode } from "../../../examples/tendermint/tendermint.ts"
import { concatBytes } from "../../../src/base/bytes.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { encodeCalls, simulate } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

// A larger command would not fit in a message with its certificate, and the group would stall.
it.each([
  ["fills an entire message", 1_048_000, /failed malformed \(invalid request, or unknown fields/],
  [
    "is just too large",
    256,
    /failed invalid_argument \(command is too large \(limit: 256 bytes\)\)/
  ]
])("Tendermint rejects a command that %s", (_, paddingBytes, error) => {
  const { calls, ...group } = RUNS["tendermint"]!
  const { method } = encodeCalls(group.spec, calls)[0]!
  const amount = toBinary(CommandSchema, create(CommandSchema, { amount: 1 }))
  const unknownFields = Buffer.alloc(paddingBytes, Uint8Array.of(0x78, 0))
  const choices = [{ method, body: concatBytes(amount, unknownFields) }]
  const calm = { faults: "none", crash: false, byzantine: 0, clients: 1 } as const
  const { failure } = simulate({ ...group, ...calm, seed: 1, callsPerClient: 1, choices })
  expect(failure).toMatch(error)
})

it("a Tendermint node casts both votes before it leaves a round, for its peers to count", () => {
  const group = new SteppedGroup(TendermintNode.spec, 4, "byzantine")
  for (const from of [2, 3, 4])
    group.send(from, 1, "precommit", { height: 1, round: 0 }, { lane: "heights" })
  group.later(1_100, () => false)
  expect(group.sent(1).map(({ phase }) => phase)).toEqual(["prevote", "precommit"])
})

it.effect.each([
  [4, [2]],
  [7, [2, 3]]
] as const)(
  "Tendermint on %i nodes stops waiting for the crashed proposers %j",
  ([nodes, crashed]) =>
    Effect.gen(function* () {
      const call = Tendermint.use((tendermint) =>
        tendermint.submit({ amount: 1 }, { timeout: 9_000 })
      )
      const result = yield* Simulation.measure(TendermintNode, call, {
        nodes,
        inflight: 1,
        costUs: { message: 0 },
        sites: { names: ["all"], roundTripMs: [[50]] },
        faults: crashed.map((node) => ({ node, afterSeconds: -7 })),
        warmupSeconds: 7,
        seconds: 2
      })
      // Five message delays
      expect(result).toMatchObject({ errors: 0, maxUs: 125_000 })
    })
)

it("Tendermint gives the other proposers equal turns while it skips one", () => {
  const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
  let schedule = getNextSchedule({ suspects: [], firstRound: 0 }, { height: 3, round: 1 }, system)
  const proposers = []
  for (let height = 4; height < 16; height++) {
    const round = schedule.firstRound
    proposers.push(system.member((height + round) % system.size))
    schedule = getNextSchedule(schedule, { height, round }, system)
  }
  expect(proposers.join("")).toBe("231231231231")
})

it("Tendermint skips as many proposers as the weights allow to be faulty", () => {
  const getWeight = (node: number) => [3, 1, 1, 2][node - 1]!
  const system = makeQuorumSystem([1, 2, 3, 4], "byzantine", undefined, {}, undefined, getWeight)
  const start = { suspects: [], firstRound: 0 }
  expect(getNextSchedule(start, { height: 1, round: 2 }, system).suspects).toEqual([3, 2])
  expect(getNextSchedule(start, { height: 4, round: 1 }, system).suspects).toEqual([])
})
