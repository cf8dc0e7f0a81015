/** Checks Mysticeti's commit rule on hand-built DAGs, and its assignment of requests to nodes. */
import { describe, expect, it } from "vitest"
import {
  decide,
  findPatterns,
  getAgreedTimeMs,
  getBlocks,
  linearize,
  selectParents,
  type Vertex
} from "../../../examples/mysticeti/dag.ts"
import { type Schedule, selectRequests } from "../../../examples/mysticeti/requests.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"

const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
const FULL = "a:abcd b:abcd c:abcd d:abcd"

/**
 * Builds a DAG from one string per round, starting at round 2. In `b:acd`, node b references the
 * previous blocks of a, c and d. `B` is a second block by b. Node b leads round 1, c round 2, and
 * so on.
 */
const build = (...rounds: ReadonlyArray<string>) => {
  const dag = new Map<number, Map<string, Vertex>>()
  for (const [below, text] of ["a: b: B: c: d:", ...rounds].entries()) {
    const round = below + 1
    dag.set(round, new Map())
    for (const [name, , ...names] of text.split(" ")) {
      const parents = names.map((parent) => ({ round: below, id: `${parent}${below}` }))
      const [id, author] = [`${name}${round}`, " abcd".indexOf(name!.toLowerCase())]
      const patterns = findPatterns(dag, { round, parents }, system)
      const block = { id, author, round, parents, timeMs: 10 * author, ...patterns }
      dag.get(round)!.set(id, block as Omit<Vertex, "proof" | "hasRequests"> as Vertex)
    }
  }
  return dag
}
const decideIds = (...rounds: ReadonlyArray<string>) =>
  decide(build(...rounds), 0, system).map((it) => (it === "skip" ? it : it.id))

describe("the commit rule", () => {
  it("commits a leader after a quorum of certificates, but not after supporters alone", () => {
    expect(decideIds(FULL)).toEqual([])
    expect(decideIds(FULL, "a:abc b:abc c:abc")).toEqual(["b1"])
  })

  it("skips a leader that a quorum does not support", () => {
    expect(decideIds("a:acd c:acd d:acd")).toEqual(["skip"])
  })

  it("does not count two blocks of one author as two certificates", () => {
    expect(decideIds(FULL, "a:abc b:abc B:abcd")).toEqual([])
  })

  // Node d does not support b1, so only a3 certifies it. The anchor is a4.
  const oneCertificate = ["a:abc b:abc c:abc d:acd", "a:abc b:bcd c:bcd d:bcd"]
  it("commits an undecided leader if the anchor's history has a certificate", () => {
    expect(decideIds(...oneCertificate, FULL, FULL)).toEqual([])
    expect(decideIds(...oneCertificate, FULL, FULL, FULL)).toEqual(["b1", "c2", "d3", "a4"])
  })

  it("skips an undecided leader if the only certificate is outside the anchor's history", () => {
    const withoutA3 = "a:bcd b:abcd c:abcd d:abcd"
    expect(decideIds(...oneCertificate, withoutA3, FULL, FULL)[0]).toBe("skip")
  })

  it("skips an equivocating leader whose blocks split the supporters", () => {
    expect(decideIds("a:abc b:abc c:aBc d:aBc", FULL, FULL, FULL, FULL)[0]).toBe("skip")
  })
})

describe("a committed leader's history", () => {
  const dag = build("a:abc b:abc c:aBc d:aBc", FULL)
  const leader = dag.get(3)!.get("d3")!
  const order = (before: ReadonlyArray<number>, depth: number) =>
    linearize(dag, leader, before, depth, system).blocks.map(({ id }) => id)

  it("contains one block per author and round", () => {
    expect(order([0, 0, 0, 0], 3)).toEqual(["B1", "a1", "c1", "a2", "b2", "c2", "d2", "d3"])
  })

  it("omits blocks that are already ordered or too old", () => {
    expect(order([1, 1, 2, 0], 3)).toEqual(["a2", "b2", "d2", "d3"])
    expect(order([0, 0, 0, 0], 2)).toEqual(["a2", "b2", "c2", "d2", "d3"])
  })

  it("has a timestamp that the fastest clock cannot determine alone", () => {
    expect(getAgreedTimeMs(dag, leader, system)).toBe(30)
  })
})

it("a new block references a late block, but no block that lacks a quorum of parents", () => {
  const dag = build("a:abc b:abc c:abc d:ad")
  expect(getBlocks(dag, 2)).toHaveLength(4)
  expect(selectParents(dag, 3, 4, system).map(({ id }) => id)).toEqual(["a2", "b2", "c2", "d1"])
})

it("the nodes propose a pending call one after another, and again once its block expires", () => {
  const empty = new Uint8Array()
  const proof = { session: Uint8Array.of(3), index: 1, body: empty, signature: empty }
  const calls = [{ number: 1, proof }] as unknown as Parameters<typeof selectRequests>[0]
  const rounds = system.members.map((self) => {
    let schedule: Schedule = new Map()
    return Array.from({ length: 26 }, (_, i) => i + 1).filter((round) => {
      const options = { self, active: system.members, depth: 16, bytes: 1000, batchMax: 1 }
      const selected = selectRequests(calls, schedule, round, options)
      schedule = selected.schedule
      return selected.requests.length > 0
    })
  })
  expect(rounds).toEqual([[1, 25], [9], [17], [25]])
})
