import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { RankSet } from "../base/rankSet.ts"
import { findDisjointQuorums } from "./intersection.ts"
import { checkIntersection, getQuorumValue, makeQuorumSystem } from "./QuorumSystem.ts"
import { type QuorumRule, RuleQuorum } from "./quorumRule.ts"

const some = (needed: number, ...of: QuorumRule["of"]): QuorumRule => ({ needed, of })
const every = (...of: QuorumRule["of"]): QuorumRule => some(of.length, ...of)

const NODES = [1, 2, 3, 4, 5, 6, 7, 8, 9]
const toNodeSet = (nodes: ReadonlyArray<number>) =>
  RankSet.of(
    9,
    nodes.map((node) => node - 1)
  )
const holds = (rule: QuorumRule, ...nodes: ReadonlyArray<number>): boolean =>
  new RuleQuorum("", rule, (node) => node - 1).has(toNodeSet(nodes))

describe("a quorum rule", () => {
  it("expresses a threshold of members", () => {
    expect([holds(some(2, 1, 2, 3), 1, 3), holds(some(2, 1, 2, 3), 1, 4)]).toEqual([true, false])
  })

  it("expresses weighted votes by repeating a member", () => {
    const weighted = some(3, 1, 1, 2, 3)
    expect([holds(weighted, 1, 2), holds(weighted, 2, 3)]).toEqual([true, false])
  })

  it("expresses grid quorums: a full row, or one node from every row", () => {
    const rows = [[1, 2, 3] as const, [4, 5, 6] as const, [7, 8, 9] as const]
    const read = every(...rows.map((row) => some(1, ...row)))
    const write = some(1, ...rows.map((row) => every(...row)))
    expect([holds(read, 1, 5, 9), holds(read, 1, 2, 3)]).toEqual([true, false])
    expect([holds(write, 4, 5, 6), holds(write, 1, 5, 9)]).toEqual([true, false])
    expect(findDisjointQuorums(NODES, [read, write], some(1, ...NODES))).toBeUndefined()
    expect(findDisjointQuorums(NODES, [write, write], some(1, ...NODES))).toHaveLength(2)
  })

  it("expresses a list of sets and reports the smallest size as `needed`", () => {
    const sets = some(1, every(1, 2, 3), every(3, 4))
    expect([holds(sets, 3, 4), holds(sets, 1, 2, 4)]).toEqual([true, false])
    expect(new RuleQuorum("", sets, (node) => node - 1).sizeMin).toBe(2)
  })
})

const MEMBERS = [1, 2, 3, 4, 5]
const rules = fc.letrec<{ rule: QuorumRule }>((tie) => ({
  rule: fc
    .array(fc.oneof({ depthSize: "small" }, fc.constantFrom(...MEMBERS), tie("rule")), {
      minLength: 1,
      maxLength: 5
    })
    .chain((of) => fc.integer({ min: 1, max: of.length }).map((needed) => ({ needed, of })))
})).rule

const subsets = Array.from({ length: 2 ** 5 }, (_, bits) =>
  MEMBERS.filter((node) => bits & (1 << (node - 1)))
)

it("findDisjointQuorums finds two quorums that intersect too little if any exist", async () => {
  await fc.assert(
    fc.property(rules, rules, rules, (one, other, enough) => {
      const quorums = (rule: QuorumRule) => subsets.filter((nodes) => holds(rule, ...nodes))
      const meet = (a: ReadonlyArray<number>, b: ReadonlyArray<number>) =>
        holds(enough, ...a.filter((node) => b.includes(node)))
      const exist = quorums(one).some((a) => quorums(other).some((b) => !meet(a, b)))
      const found = findDisjointQuorums(MEMBERS, [one, other], enough)
      expect(found !== undefined).toBe(exist)
      if (found === undefined || found === "unknown") return
      expect([holds(one, ...found[0]), holds(other, ...found[1])]).toEqual([true, true])
      expect(meet(...found)).toBe(false)
    })
  )
})

it("findDisjointQuorums finds three quorums with no common member if any exist", async () => {
  await fc.assert(
    fc.property(rules, rules, rules, (first, second, third) => {
      const three = [first, second, third]
      const [one, two, last] = three.map((rule) =>
        subsets.filter((nodes) => holds(rule, ...nodes))
      ) as [typeof subsets, typeof subsets, typeof subsets]
      const areApart = (...sets: ReadonlyArray<ReadonlyArray<number>>) =>
        MEMBERS.every((node) => sets.some((set) => !set.includes(node)))
      const exist = one.some((a) => two.some((b) => last.some((c) => areApart(a, b, c))))
      const found = findDisjointQuorums(MEMBERS, three, some(1, ...MEMBERS))
      expect(found !== undefined).toBe(exist)
      if (found === undefined || found === "unknown") return
      expect(three.map((rule, i) => holds(rule, ...found[i]!))).toEqual([true, true, true])
      expect(areApart(...found)).toBe(true)
    })
  )
})

it("getQuorumValue returns the highest value that a quorum has reached, for any rule", async () => {
  await fc.assert(
    fc.property(rules, fc.array(fc.nat(3), { maxLength: 5 }), (rule, values) => {
      const nodes = (least: number) => MEMBERS.filter((node) => (values[node - 1] ?? -1) >= least)
      const reached = [3, 2, 1, 0].find((least) => holds(rule, ...nodes(least)))
      const quorum = new RuleQuorum("", rule, (node) => node - 1)
      expect(getQuorumValue(quorum, 5, values.entries())).toBe(reached)
    })
  )
})

describe("checkIntersection", () => {
  const members = Array.from({ length: 31 }, (_, i) => i + 1)

  it("accepts the default quorums, even in a large group", () => {
    expect(checkIntersection(makeQuorumSystem(members, "crash"), ["a", "b"])).toBeUndefined()
    expect(checkIntersection(makeQuorumSystem(members, "byzantine"), ["a", "b"])).toBeUndefined()
  })

  // Lamport, Fast Paxos, 2006, section 2.2: any two fast quorums and a classic quorum intersect.
  it("accepts a Fast Paxos fast quorum of four of five nodes but not three of five", () => {
    const check = (needed: number) => {
      const rules = { fast: some(needed, ...MEMBERS) }
      return checkIntersection(makeQuorumSystem(MEMBERS, "crash", 0, rules), [
        "fast",
        "fast",
        "classic"
      ])
    }
    expect(check(4)).toBeUndefined()
    expect(check(3)).toMatch(
      /^the "fast" quorum .* and the "fast" .* and the "classic" .* do not intersect/
    )
  })

  it("reports the quorums whose intersection is too small", () => {
    const rules = { accept: some(2, ...MEMBERS), elect: some(3, ...MEMBERS) }
    const system = makeQuorumSystem(MEMBERS, "crash", 2, rules)
    expect(checkIntersection(system, ["elect", "accept"])).toMatch(
      /^the "elect" quorum \{.*\} and the "accept" quorum \{.*\} do not intersect$/
    )
    const four = makeQuorumSystem([1, 2, 3, 4], "byzantine", 1, { accept: some(2, 1, 2, 3, 4) })
    expect(checkIntersection(four, ["accept", "other"])).toMatch(
      / intersect in at most 1 of the required 2 nodes$/
    )
  })

  it("accepts quorum names that are also Object.prototype properties", () => {
    expect(
      checkIntersection(makeQuorumSystem(MEMBERS, "crash"), ["constructor", "toString"])
    ).toBeUndefined()
  })

  it("checks ten organizations of three nodes within its search budget", () => {
    const organizations = Array.from({ length: 10 }, (_, i) => members.slice(3 * i, 3 * i + 3))
    const check = (needed: number) => {
      const rules = { most: some(needed, ...organizations.map((nodes) => some(2, ...nodes))) }
      return checkIntersection(makeQuorumSystem(members, "byzantine", 3, rules), ["most", "most"])
    }
    expect(check(7)).toBeUndefined()
    expect(check(6)).toMatch(/ intersect in at most 3 of the required 4 nodes$/)
  })

  it("rejects rules that exceed its search budget", () => {
    const pairs = (step: number) => members.map((node) => every(node, 1 + ((node * step) % 31)))
    const rules = { one: some(17, ...pairs(7)), other: some(17, ...pairs(12)) }
    const system = makeQuorumSystem(members, "crash", 1, rules)
    expect(checkIntersection(system, ["one", "other"])).toMatch(/ are too complex$/)
  })
})
