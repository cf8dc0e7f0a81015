/** Protocols in groups whose members have different weights. */
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { allCompleted, ModelChecker, operation, Simulation } from "quorate/testing"
import { log } from "../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../apps/hetpaxos/protocol.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { RUNS } from "../sim/protocols.ts"
import { drawWeights } from "../sim/weights.ts"

const put = operation("put", null, StateMachine.client(Store, Pbft).put({ key: "x", value: "a" }))
const rule = { needed: 5, of: [1, 2, 2, 3, 4, 5, 6] }
const learners = { all: { quorum: rule } }
const agree = [{ learners: ["all"], while: rule }]
const calls = { broadcast: [{ text: "a" }, { text: "b" }] }

it.effect.each([
  ["weights that need every correct node", { weights: [3, 3, 1, 1, 1, 1] }],
  ["a rule that lists a node twice", { learners, agree }]
] as const)("PBFT replaces an unresponsive primary in a group with %s", ([, group]) =>
  Simulation.check(
    pbft(store),
    {
      ...group,
      nodes: 6,
      runs: 1,
      seed: 2,
      faults: "none",
      mayLag: true,
      clients: [put],
      byzantine: { nodes: [1], attack: { toMember: () => undefined } }
    },
    (run) => allCompleted(run.operations, 0)
  )
)

it.effect("the simulator makes most nodes Byzantine if their weight is small enough", () =>
  Effect.gen(function* () {
    const weights = [30, 25, 20, 10, 5, 5, 5]
    const counts: Array<number> = []
    yield* Simulation.check(Bracha, { nodes: 7, weights, byzantine: 7, calls, runs: 4 }, (run) => {
      expect(run.byzantine.reduce((sum, id) => sum + weights[id - 1]!, 0)).toBeLessThan(34)
      counts.push(run.byzantine.length)
      return run.agreement("broadcast", ({ text }) => text)
    })
    expect(counts).toContain(4)
  })
)

it.effect("the model checker finds a violation only if the Byzantine node is too heavy", () =>
  Effect.gen(function* () {
    const check = (weights: ReadonlyArray<number>) =>
      ModelChecker.check(
        Bracha,
        { nodes: 3, weights, byzantine: [3], byzantineClient: true, calls },
        (group) => group.agreement("broadcast", ({ text }) => text)
      )
    expect((yield* check([2, 2, 1])).isComplete).toBe(true)
    expect((yield* Effect.flip(check([1, 1, 2]))).message).toContain("agreement")
  })
)

it.effect.each([
  [{ weights: [2, 1, 1, 1] }, "HetPaxos does not support weights"],
  [{ weights: [2, 1, 1] }, "invalid weights [2, 1, 1]"],
  [{ weights: [2, 1, 1, 1], learners, agree }, "cannot have `weights`"]
] as const)("a simulation of Heterogeneous Paxos rejects %j", ([group, message]) =>
  Effect.gen(function* () {
    const options = { ...group, nodes: 4, byzantine: 0, calls: { submit: [{}] } }
    const exit = yield* Effect.exit(Simulation.check(hetpaxos(log), options))
    expect(`${exit}`).toContain(message)
  })
)

it("npm run sim draws weights in some runs, unless the protocol rejects them", () => {
  const count = (name: string) =>
    Array.from({ length: 20 }, (_, seed) => drawWeights(RUNS[name]!, 4, seed)).filter(Boolean)
      .length
  expect([count("hetpaxos"), count("pbft-weighted")]).toEqual([0, 20])
  expect(count("paxos")).toBeGreaterThan(0)
  expect(count("paxos")).toBeLessThan(10)
})
