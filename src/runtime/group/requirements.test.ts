import { expect, it } from "vitest"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { validateHandover } from "./requirements.ts"

/** The weight of each node, starting with node 1. A node with weight 0 is not a member. */
type Weights = ReadonlyArray<number>

const toSystem = (model: "crash" | "byzantine", weights: Weights) => {
  const members = weights.flatMap((weight, at) => (weight > 0 ? [at + 1] : []))
  return makeQuorumSystem(members, model, undefined, {}, undefined, (id) => weights[id - 1]!)
}

it.each<[string, "crash" | "byzantine", Weights, Weights, RegExp]>([
  ["replace one of four", "byzantine", [1, 1, 1, 1], [1, 1, 1, 0, 1], /accepted/],
  ["add a second member", "byzantine", [10], [10, 10], /accepted/],
  ["lower a dominant weight", "byzantine", [1, 1, 1, 20], [1, 1, 1, 1], /accepted/],
  ["shrink to one member", "crash", [1, 1, 1], [1], /accepted/],
  ["replace a majority", "crash", [1, 1, 1], [1, 0, 0, 1, 1], /too many new members/],
  ["remove a dominant member", "byzantine", [1, 1, 1, 20], [1, 1, 1], /end the current epoch/],
  ["add a heavy member", "byzantine", [1, 1, 1, 1], [1, 1, 1, 1, 3], /vouch/],
  ["replace two of four", "byzantine", [1, 1, 1, 1], [1, 1, 0, 0, 1, 1], /vouch/]
])("validateHandover: %s (%s)", (_, model, previous, next, expected) => {
  const problem = validateHandover(toSystem(model, previous), toSystem(model, next))
  expect(problem?.reason ?? "accepted").toMatch(expected)
})
