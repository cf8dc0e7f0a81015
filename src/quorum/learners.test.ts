import { describe, expect, it } from "vitest"
import { InvariantError } from "../base/assert.ts"
import { RankSet } from "../base/rankSet.ts"
import { findLearner, getAgreementClasses, type Learners } from "./learners.ts"
import { makeQuorumSystem } from "./QuorumSystem.ts"
import type { QuorumRule } from "./quorumRule.ts"

const some = (needed: number, ...of: QuorumRule["of"]): QuorumRule => ({ needed, of })
const every = (...of: QuorumRule["of"]): QuorumRule => some(of.length, ...of)

/**
 * Builds a learner graph. Each `agree` entry pairs space-separated learner names with the rule for
 * the members that must be correct for those learners to agree.
 */
const graph = (
  quorums: { readonly [name: string]: QuorumRule },
  ...agree: ReadonlyArray<readonly [string, QuorumRule]>
): Learners => ({
  named: Object.fromEntries(Object.entries(quorums).map(([name, quorum]) => [name, { quorum }])),
  agree: agree.map(([names, rule]) => ({ learners: names.split(" "), while: rule }))
})

const three = some(3, 1, 2, 3, 4)
const twoOfEach = every(some(2, 1, 2, 3), some(2, 4, 5, 6))

const GRAPHS = {
  "one learner": [4, graph({ eve: three }, ["eve", three])],
  "two learners that share one trusted member": [
    3,
    graph({ left: every(1, 2), right: every(1, 3) }, ["left right", every(1)])
  ],
  "two learners that share three of five members": [
    5,
    graph(
      { red: three, blue: some(3, 2, 3, 4, 5) },
      ["red", three],
      ["blue", some(3, 2, 3, 4, 5)],
      ["red blue", every(2, 3, 4)]
    )
  ],
  "two organizations, one of which is correct": [
    6,
    graph({ ours: twoOfEach, theirs: twoOfEach }, [
      "ours theirs",
      some(1, every(1, 2, 3), every(4, 5, 6))
    ])
  ],
  "three learners in a line": [
    4,
    graph({ a: every(1, 2), b: every(2, 3), c: every(3, 4) }, ["a b", every(2)], ["b c", every(3)])
  ]
} satisfies { readonly [what: string]: readonly [number, Learners] }

const subsets = (size: number): ReadonlyArray<RankSet> =>
  Array.from({ length: 2 ** size }, (_, bits) =>
    RankSet.of(
      size,
      Array.from({ length: size }, (_, rank) => rank).filter((rank) => bits & (1 << rank))
    )
  )
const toNodeIds = (set: RankSet) => new Set(set.ranks().map((rank) => rank + 1))

describe.each(Object.entries(GRAPHS))("%s", (_, [size, learners]) => {
  const names = Object.keys(learners.named)
  const members = Array.from({ length: size }, (_, i) => i + 1)
  const system = makeQuorumSystem(members, "byzantine", undefined, {}, learners)
  const sets = subsets(size)
  /** Returns the sets of members whose correctness guarantees that the two learners agree. */
  const trusted = (one: string, other: string): ReadonlyArray<RankSet> =>
    learners.agree
      .filter((agreement) => agreement.learners.includes(one) && agreement.learners.includes(other))
      .flatMap((agreement) => {
        const { named } = makeQuorumSystem(members, "crash", 0, { while: agreement.while })
        return sets.filter((set) => named("while").has(set))
      })

  it("learners agree, directly or transitively, while a trusted set is entirely correct", () => {
    const pairs = new Map(names.map((a) => [a, names.map((b) => [b, trusted(a, b)] as const)]))
    for (const faulty of sets) {
      const reached = (from: string, seen: ReadonlySet<string>): ReadonlySet<string> => {
        let all = seen
        for (const [to, enough] of pairs.get(from)!) {
          if (all.has(to) || !enough.some((set) => set.minus(faulty).count === set.count)) continue
          all = reached(to, new Set([...all, to]))
        }
        return all
      }
      const expected = names.map((name) => [...reached(name, new Set())].sort())
      const classes = getAgreementClasses(learners, toNodeIds(faulty))
      const found = names.map((name) => classes.filter((one) => one.includes(name)).flat())
      expect(found.map((one) => one.toSorted())).toEqual(expected)
    }
  })

  it("each learner's view derives its quorums from the trusted sets", () => {
    for (const name of names) {
      const view = system.forLearner(name)
      const trusts = names.flatMap((other) => trusted(name, other))
      for (const set of sets) {
        const meetsAll = trusts.every((one) => one.minus(set).count < one.count)
        expect(view.oneCorrect.has(set)).toBe(meetsAll)
        expect(view.blocking.has(set)).toBe(!view.quorum.has(set.complement()))
        expect(view.quorum.has(set)).toBe(system.named(name).has(set))
      }
      const sizes = sets.filter((set) => view.oneCorrect.has(set)).map((set) => set.count)
      expect(view.oneCorrect.sizeMin).toBe(Math.min(...sizes))
      expect(view.faults).toBe(view.oneCorrect.sizeMin - 1)
    }
  })
})

it("a quorum system defaults to its first learner's view and rejects unknown learners", () => {
  const [, learners] = GRAPHS["two learners that share three of five members"]
  const red = makeQuorumSystem([1, 2, 3, 4, 5], "byzantine", undefined, {}, learners)
  expect([red.learner, red.forLearner("blue").learner]).toEqual(["red", "blue"])
  expect(red.forLearner("blue").forLearner("red")).toBe(red)
  expect(() => red.forLearner("green")).toThrow(InvariantError)
  expect(makeQuorumSystem([1, 2, 3, 4], "byzantine").learner).toBeUndefined()
})

it("getAgreementClasses omits a learner that the faults allow to decide two values", () => {
  const [, learners] = GRAPHS["two learners that share three of five members"]
  expect(getAgreementClasses(learners, new Set())).toEqual([["red", "blue"]])
  expect(getAgreementClasses(learners, new Set([2]))).toEqual([["red"], ["blue"]])
  expect(getAgreementClasses(learners, new Set([1, 2]))).toEqual([["blue"]])
  expect(getAgreementClasses(learners, new Set([2, 3]))).toEqual([])
})

it("a merged view exists only if all quorums intersect under every agreement", () => {
  const [, learners] = GRAPHS["two learners that share three of five members"]
  const mergedOf = (it: Learners) =>
    makeQuorumSystem([1, 2, 3, 4, 5], "byzantine", 0, {}, it).merged()
  expect(mergedOf(learners)).toBeUndefined()
  // Each learner relies on its own node and on the three shared nodes.
  const agree = [
    { learners: ["red"], while: every(1, 2, 3, 4) },
    { learners: ["blue"], while: every(2, 3, 4, 5) }
  ]
  const { quorum, oneCorrect, learner } = mergedOf({ ...learners, agree })!
  const setOf = (...nodes: ReadonlyArray<number>) =>
    RankSet.of(
      5,
      nodes.map((node) => node - 1)
    )
  expect(learner).toBeUndefined()
  expect([setOf(1, 2, 3), setOf(3, 4, 5), setOf(1, 3, 5)].map((it) => quorum.has(it))).toEqual([
    true,
    true,
    false
  ])
  expect([setOf(1), setOf(5), setOf(3)].map((it) => oneCorrect.has(it))).toEqual([
    false,
    false,
    true
  ])
})

it("findLearner returns the first learner whose quorum rule includes the member", () => {
  const [, learners] = GRAPHS["two learners that share three of five members"]
  expect([1, 4, 5, 6].map((node) => findLearner(learners, node))).toEqual([
    "red",
    "red",
    "blue",
    undefined
  ])
})
