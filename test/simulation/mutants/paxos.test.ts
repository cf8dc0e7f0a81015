/** Paxos bugs that the model checker finds but random simulation misses. */
import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { Paxos } from "../../../examples/mistakes/gen/mistakes/v1/mistakes_quorate.ts"
import { calls, checkAgreement, VOTER } from "../../../examples/mistakes/singleValue.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { classicPaxos } from "./classicPaxos.ts"
import { modelCheckBoth } from "./compareVariants.ts"

const rare = {
  "does not raise its promise when it accepts": classicPaxos({ promises: false }),
  "reports its first accepted proposal instead of its last": classicPaxos({ renews: "none" })
}

it.effect.each(Object.entries(rare))("Paxos chooses two values if a node %s", ([, buggy]) =>
  modelCheckBoth({
    nodes: 3,
    calls,
    buggy,
    correct: classicPaxos(),
    recipients: (call) => [2 * call + 1],
    timers: [2, 0, 1],
    cpuSecondsMax: 60,
    steps: 15,
    property: checkAgreement
  })
)

// If a node skips persisting a value that it already accepted, it later reports that value with a
// stale round, and the next leader prefers a different value.
it.effect("Paxos chooses two values if a node does not persist a value in each round", () => {
  const form = { isThrifty: true, askAll: [VOTER, 3] }
  return modelCheckBoth({
    nodes: 3,
    calls,
    buggy: classicPaxos({ ...form, renews: "other values" }),
    correct: classicPaxos(form),
    recipients: (call) => [2 * call + 1],
    timers: [2, 0, 2],
    cpuSecondsMax: 60,
    steps: 18,
    property: checkAgreement
  })
})

/** Set SEEDS_TIMES=1000 for 10,000 runs. */
const draw = { nodes: 3, leader: VOTER, runs: scaleSeeds(10) }
const { propose } = calls

const drawn = {
  ...rare,
  "does not write a value in every round": classicPaxos({
    isThrifty: true,
    askAll: [1, 2, 3],
    renews: "other values"
  })
}
it.effect.each(Object.entries(drawn))("random simulation misses a node that %s", ([, wrong]) => {
  const clients = propose.map((text) => Paxos.use((nodes) => nodes.propose(text)))
  return Simulation.check(wrong, { ...draw, clients }, checkAgreement)
})
