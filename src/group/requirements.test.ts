import { expect, it } from "vitest"
import { bracha } from "../../test/support/stepped/jsonProtocol.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import type { StatefulSpec } from "../server/engine/types/protocol.ts"
import {
  deriveGroup,
  validateGroup,
  validateHandover,
  validateReconfigurable,
  validateRecoverable
} from "./requirements.ts"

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
  ["replace a majority", "crash", [1, 1, 1], [1, 0, 0, 1, 1], /accepted/],
  ["replace all", "crash", [1, 1, 1], [0, 0, 0, 1, 1], /vouch/],
  ["remove a dominant member", "byzantine", [1, 1, 1, 20], [1, 1, 1], /accepted/],
  ["add a heavy member", "byzantine", [1, 1, 1, 1], [1, 1, 1, 1, 3], /vouch/],
  ["replace two of four", "byzantine", [1, 1, 1, 1], [1, 1, 0, 0, 1, 1], /vouch/]
])("validateHandover: %s (%s)", (_, model, previous, next, expected) => {
  const problem = validateHandover(toSystem(model, previous), toSystem(model, next), () => true)
  expect(problem?.reason ?? "accepted").toMatch(expected)
})

it("validateHandover does not count an ID that gets another key as staying", () => {
  const system = toSystem("byzantine", [1, 1, 1, 1])
  expect(validateHandover(system, system, (member) => member !== 4)).toBeUndefined()
  expect(validateHandover(system, system, (member) => member < 3)?.reason).toMatch(/vouch/)
})

const toSpec = (stateful: StatefulSpec) => ({ name: "P", methods: [], stateful })
const ones = (count: number): Weights => Array(count).fill(1)
const FAST: StatefulSpec = {
  requires: { faults: "byzantine", nodesMin: (f) => 5 * f + 1 },
  quorums: { small: ({ f }) => 2 * f + 1, large: ({ n, f }) => n - f },
  intersecting: [["small", "large"]]
}

it.each([
  [{}, { nodes: 6, f: 1 }],
  [{ nodes: 10 }, { nodes: 10, f: 1 }],
  [{ f: 2 }, { nodes: 11, f: 2 }],
  [{ weights: [1e9, 1e9, 1] }, { nodes: 3, f: 4e8 }]
])("deriveGroup completes %j", (chosen, expected) => {
  expect(deriveGroup(toSpec(FAST), chosen)).toEqual({ model: "byzantine", ...expected })
})

it.each<[StatefulSpec, "crash" | "byzantine", Weights, RegExp]>([
  [FAST, "byzantine", ones(6), /accepted/],
  [FAST, "byzantine", [1, 1, 2, 2], /accepted/],
  [FAST, "crash", ones(6), /P is designed for byzantine faults/],
  [FAST, "byzantine", ones(7), /needs 11 nodes for f = 2, but the group has 7; .* "f": 1/],
  [{ requires: { unweighted: true } }, "crash", [1, 1, 2], /does not support weights/],
  [{ quorums: { q: ({ n }) => n / 2 } }, "crash", ones(3), /"q" of P has invalid size 1.5/],
  [{ quorums: { q: ({ n }) => n + 1 } }, "crash", ones(3), /invalid size 4/],
  [{ quorums: { q: () => 1 }, intersecting: [["q", "quorum"]] }, "crash", ones(3), /do not inter/],
  [{ quorums: { "child.all": () => 1 } }, "crash", ones(3), /redefines the standard quorum "all"/],
  [{ intersecting: [["typo", "quorum"]] }, "crash", ones(3), /unknown quorum "typo"/]
])("validateGroup checks declaration %#", (stateful, model, weights, expected) => {
  const problem = validateGroup([toSpec(stateful)], toSystem(model, weights))
  expect(problem ? `${problem.reason}; ${problem.hint}` : "accepted").toMatch(expected)
})

it("QuorumSystem.named throws for an unknown name, unless it has a fallback", () => {
  const system = toSystem("crash", ones(3))
  expect(() => system.named("typo")).toThrow('unknown quorum "typo"')
  expect(system.named("typo", system.all)).toBe(system.all)
})

it("validateGroup rejects a rule that lacks the name of its subprotocol", () => {
  const check = (name: string) =>
    validateGroup(
      [toSpec({ quorums: { "child.accept": "quorum" } })],
      makeQuorumSystem([1, 2, 3], "crash", 1, { [name]: { needed: 3, of: [1, 2, 3] } })
    )
  expect(check("accept")?.hint).toBe('rename it to "child.accept"')
  expect(check("child.accept")).toBeUndefined()
})

it.each([validateReconfigurable, validateRecoverable])(
  "$name refuses call phases beside a state machine, in the same protocol or in another",
  (validate) => {
    const stateful = { stateMachine: { reconfigurable: true } } as StatefulSpec
    const log = { ...bracha, name: "log", methods: [], stateful }
    expect(validate([log])).toBeUndefined()
    expect(validate([log, bracha])?.reason).toMatch(/rb does not support membership changes/)
    expect(validate([{ ...bracha, stateful }])?.reason).toMatch(/both call phases and a state/)
  }
)
