import { readFileSync } from "node:fs"
import * as Effect from "effect/Effect"
import { Group, type QuorumRule } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { describe, expect, it } from "vitest"
import { Prng } from "../../src/base/prng.ts"
import type { Learners } from "../../src/quorum/learners.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import {
  agree,
  GRAPHS,
  graph,
  threshold,
  toLearnerGraph
} from "../../test/support/hetpaxos/graphs.ts"
import { describeGraph } from "./describe.ts"
import { drawGraph } from "./drawGraph.ts"
import { checkGroup, buildGraph as graphOfGroup } from "./groupGraph.ts"
import {
  containsSet,
  findClash,
  findStalls,
  hasBit,
  merge,
  type SetFamily
} from "./learnerGraph.ts"

const read = (name: string): string => readFileSync(`apps/hetpaxos/${name}`, "utf8")

describe("the README's example graph", () => {
  const graph = Effect.runPromise(
    Group.useSync(({ system }) => graphOfGroup(system)).pipe(
      Effect.provide(NodeGroup.layerFile("apps/hetpaxos/payments.json"))
    )
  )

  it("has the description that the README shows", async () => {
    const { text, accepted } = describeGraph(await graph)
    expect(accepted).toBe(true)
    expect(read("README.md")).toContain(`\`\`\`\n${text}\n\`\`\``)
  })

  it("has the diagram that the README shows", async () => {
    expect(drawGraph(await graph)).toBe(read("payments.svg"))
  })
})

describe("describeGraph", () => {
  it("includes the agreement that follows by transitivity", () => {
    const { text } = describeGraph(toLearnerGraph(GRAPHS.chain))
    expect(text).toContain("red and green agree while these nodes are correct: 2 3")
  })

  it("rejects an invalid graph and names the quorums that may not intersect", () => {
    const chain = describeGraph(toLearnerGraph({ ...GRAPHS.chain, allowStalls: true }))
    expect(chain.accepted).toBe(false)
    expect(chain.text).toContain(
      '"red" and "green" must agree while {2 3} are correct, but the quorums {1 2} of "red" and ' +
        '{3 4} of "green" share none of these nodes'
    )
    const alone = describeGraph(toLearnerGraph(GRAPHS.smallQuorums))
    expect(alone.accepted).toBe(false)
    expect(alone.text).toContain(
      '"red" must not decide two different values while {2 3} are correct'
    )
  })

  it("accepts a graph whose quorums all intersect under every agreement", () => {
    for (const graph of [GRAPHS.one, GRAPHS.equal, GRAPHS.twoCompanies, GRAPHS.sharedCore]) {
      const { text, accepted } = describeGraph(toLearnerGraph(graph))
      expect(accepted).toBe(true)
      expect(text).toContain("Each learner decides once one of its quorums is up.")
    }
  })

  it("rejects learners with disjoint quorums, and reports that they need not agree", () => {
    const { text, accepted } = describeGraph(toLearnerGraph(GRAPHS.apart))
    expect(accepted).toBe(false)
    expect(text).toContain("red and blue may decide differently")
    expect(text).toContain("Error: the learners cannot share one log: ")
  })

  it("rejects a graph that can stall, and only warns if the group opts in", () => {
    const stall = 'learner "red" can stall permanently without any failure: if {1 2} vote for one'
    const rejected = describeGraph(toLearnerGraph(GRAPHS.redAndBlue))
    expect(rejected).toEqual({ accepted: false, text: expect.stringContaining(`Error: ${stall}`) })
    expect(rejected.text).toContain('"allowStalls": true')
    const allowed = describeGraph(toLearnerGraph({ ...GRAPHS.redAndBlue, allowStalls: true }))
    expect(allowed).toEqual({ accepted: true, text: expect.stringContaining(`Warning: ${stall}`) })
  })

  it("shows nested rules as they are written", () => {
    const graph = toLearnerGraph(GRAPHS.twoCompanies)
    const { text } = describeGraph(graph)
    expect(text).toContain("red needs (2 of 1 2 3) and (2 of 4 5 6)")
    expect(text).toContain("red and blue agree while these nodes are correct: (1 2 3) or (4 5 6)")
    expect(drawGraph(graph)).toContain(">(1 2 3) or (4 5 6)</text>")
  })
})

const range = (size: number, first = 1) => Array.from({ length: size }, (_, i) => first + i)
const findProblem = (size: number, learners?: Learners) =>
  checkGroup(makeQuorumSystem(range(size), "byzantine", undefined, {}, learners))

describe("checkGroup", () => {
  it.each([
    [13, 9],
    [16, 11],
    [31, 21]
  ])("accepts %i equal acceptors with quorums of %i, but not of one fewer", (size, needed) => {
    expect(findProblem(size)).toBeUndefined()
    const of = range(size)
    const learners = (needed: number) =>
      graph({ red: { needed, of } }, agree("red", { needed, of }))
    expect(findProblem(size, learners(needed))).toBeUndefined()
    expect(findProblem(size, learners(needed - 1))?.reason).toMatch(/^invalid learner graph: /)
  })

  it("analyzes seven organizations of four nodes", () => {
    const most = (needed: number): QuorumRule => ({
      needed,
      of: range(7, 0).map((i) => ({ needed: 3, of: range(4, 1 + 4 * i) }))
    })
    const problem = (red: number, blue: number) =>
      findProblem(28, graph({ red: most(red), blue: most(blue) }, agree("red blue", most(5))))
        ?.reason
    expect(problem(5, 5)).toBeUndefined()
    expect(problem(5, 6)).toBeUndefined()
    expect(problem(4, 4)).toMatch(/^invalid learner graph: /)
  })

  it("rejects too many acceptors or learners", () => {
    expect(findProblem(32)?.reason).toBe("too many acceptors: 32")
    const learners = Object.fromEntries(range(11).map((name) => [`l${name}`, threshold(1, "1")]))
    expect(findProblem(1, graph(learners, agree("l1", threshold(1, "1"))))?.reason).toBe(
      "too many learners: 11"
    )
  })

  it("rejects a graph whose analysis exceeds the budget", () => {
    const pairs = (step: number): QuorumRule => ({
      needed: 23,
      of: range(31).map((node) => ({ needed: 2, of: [node, 1 + ((node * step) % 31)] }))
    })
    const tangled = graph({ red: pairs(7) }, agree("red", pairs(12)))
    expect(findProblem(31, tangled)?.reason).toBe("the learner graph is too complex to analyze")
  })
})

describe("learner graph analysis", () => {
  const NODES = range(5)
  const ALL_SETS = range(2 ** NODES.length, 0)
  const NAMES = ["a", "b", "c", "d"]

  const randomRule = (prng: Prng, depth = 0): QuorumRule => {
    const of = range(1 + prng.below(5)).map(() =>
      depth < 2 && prng.chance(200) ? randomRule(prng, depth + 1) : prng.pick(NODES)
    )
    return { needed: of.length - prng.below(Math.ceil(of.length / 2)), of }
  }
  const holds = ({ needed, of }: QuorumRule, set: number): boolean =>
    of.filter((it) => (typeof it === "number" ? hasBit(set, it - 1) : holds(it, set))).length >=
    needed

  /** Lists every quorum and every safe set, as the paper defines them. */
  const enumerate = ({ named, agree }: Learners) => {
    const agreeing = (a: string, safe: number): ReadonlySet<string> => {
      const edges = agree.filter((it) => holds(it.while, safe)).map((it) => it.learners)
      const reached = new Set(edges.filter((edge) => edge.includes(a)).flat())
      for (const b of reached)
        for (const c of edges.filter((edge) => edge.includes(b)).flat()) reached.add(c)
      return reached
    }
    return {
      quorums: NAMES.map((name) => ALL_SETS.filter((set) => holds(named[name]!.quorum, set))),
      safe: NAMES.map((a) => NAMES.map((b) => ALL_SETS.filter((set) => agreeing(a, set).has(b))))
    }
  }

  it("matches a brute-force model on random graphs", () => {
    const seen = { valid: 0, invalid: 0, live: 0, stalls: 0, merged: 0 }
    for (let seed = 1; seed <= 200; seed++) {
      const prng = new Prng(seed)
      const rules = [randomRule(prng), threshold(4, "12345"), randomRule(prng)].slice(prng.below(3))
      const learners = graph(
        Object.fromEntries(NAMES.map((name) => [name, prng.pick(rules)])),
        ...range(1 + prng.below(5)).map(() =>
          agree(prng.shuffled(NAMES).slice(0, 2).join(" "), randomRule(prng))
        ),
        ...NAMES.map((name) => agree(name, threshold(5, "12345")))
      )
      const actual = graphOfGroup(makeQuorumSystem(NODES, "byzantine", 0, {}, learners))
      const { quorums, safe } = enumerate(learners)
      const listed = (sets: SetFamily) => ALL_SETS.filter((set) => containsSet(sets, set))
      const where = `seed ${seed}`
      expect(actual.quorums.map(listed), where).toEqual(quorums)
      expect(
        actual.trust.map((row) => row.map(listed)),
        where
      ).toEqual(safe)

      const isValid = safe.every((row, a) =>
        row.every((sets, b) =>
          sets.every((set) => quorums[a]!.every((p) => quorums[b]!.every((q) => p & q & set)))
        )
      )
      const clash = findClash(actual)
      expect(clash === undefined, where).toBe(isValid)
      if (clash !== undefined) {
        const {
          learners: [a, b],
          quorums: [p, q],
          correct
        } = clash
        expect(quorums[a], where).toContain(p)
        expect(quorums[b], where).toContain(q)
        expect(safe[a]![b], where).toContain(correct)
        expect(p & q & correct, where).toBe(0)
      }

      const any = [...new Set(quorums.flat())]
      const isMerged = safe.every((row, a) =>
        row[a]!.every((set) => any.every((p) => any.every((q) => p & q & set)))
      )
      expect(actual.isMerged, where).toBe(isMerged)
      expect(findClash(merge(actual)) === undefined, where).toBe(isMerged)
      if (isMerged) seen.merged++

      const blocking = (a: number, b: number) =>
        safe[a]![b]!.length === 0 ? [] : quorums[b]!.filter((set) => !quorums[a]!.includes(set))
      const stalled = range(4, 0).filter((a) => NAMES.some((_, b) => blocking(a, b).length > 0))
      const stalls = findStalls(actual)
      expect(
        stalls.map(({ learner }) => learner),
        where
      ).toEqual(stalled)
      for (const { learner, other, quorum } of stalls)
        expect(blocking(learner, other), where).toContain(quorum)
      seen[isValid ? "valid" : "invalid"]++
      seen[stalled.length === 0 ? "live" : "stalls"]++
    }
    for (const [what, count] of Object.entries(seen)) expect(count, what).toBeGreaterThan(20)
  })
})
