/** Searches all states of the models of membership changes, and of weakened versions of them. */
import { describe, expect, it } from "vitest"
import { MUTANTS as BALLOT_MUTANTS, BallotModel } from "./ballot.ts"
import { findViolation } from "./explore.ts"
import { MembershipModel, MUTANTS, type Scenario } from "./membership.ts"

const GROW_AND_SHRINK = { first: "a", next: { a: ["abc", "ab"], abc: ["c"], ab: ["b"] } }
const REPLACE_OR_GROW = { first: "abcd", next: { abcd: ["abce", "abcde"] } }

describe("a group with a state machine", () => {
  it.each<Scenario>([
    GROW_AND_SHRINK,
    { first: "abc", next: { abc: ["abcd", "ab", "abd"] } },
    { first: "abc", next: { abc: ["cde"] } },
    { first: "abcde", next: { abcde: ["abc"] } },
    { first: "abc", next: { abc: ["abd"], abd: ["ade"] } },
    ...["a", "d", "e"].map((liar) => ({ ...REPLACE_OR_GROW, liar })),
    { first: "abcd", next: { abcd: ["abce"], abce: ["abef"] }, liar: "a" }
  ])("loses no write and can always resume service: %j", (scenario) => {
    expect(findViolation(new MembershipModel(scenario))).toBeUndefined()
  })

  it.each(MUTANTS)("fails if nodes %s", (mutant) => {
    const scenarios = [GROW_AND_SHRINK, { ...REPLACE_OR_GROW, liar: "a" }]
    expect(scenarios.some((it) => findViolation(new MembershipModel(it, mutant)))).toBe(true)
  })
})

describe("a group without a state machine", () => {
  it.each([
    ["crash", 3],
    ["byzantine", 2]
  ] as const)("certifies one successor with %s faults, in %i rounds", (faults, rounds) => {
    expect(findViolation(new BallotModel(faults, rounds))).toBeUndefined()
  })

  it.each(BALLOT_MUTANTS)("fails if nodes %s", (mutant) => {
    expect(findViolation(new BallotModel("crash", 2, mutant))).toMatch(/two configurations/)
  })
})
