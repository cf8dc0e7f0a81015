import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { InvariantError } from "../base/assert.ts"
import { LIMITS } from "../base/limits.ts"
import { RankSet } from "../base/rankSet.ts"
import type { FaultModel } from "./FaultModel.ts"
import { makeQuorumSystem, makeThresholdQuorum } from "./QuorumSystem.ts"
import type { Quorum } from "./quorumPredicate.ts"

const upTo = (n: number): Array<number> => Array.from({ length: n }, (_, i) => i + 1)
const subsets = (n: number): Array<RankSet> =>
  Array.from({ length: 1 << n }, (_, bits) =>
    RankSet.of(
      n,
      upTo(n)
        .map((i) => i - 1)
        .filter((rank) => bits & (1 << rank))
    )
  )

describe("QuorumSystem", () => {
  it("sorts its members and translates between members and ranks", () => {
    const system = makeQuorumSystem([30, 4, 65_535, 10], "byzantine")
    expect(system.members).toEqual([4, 10, 30, 65_535])
    expect(system.members.map(system.rank)).toEqual([0, 1, 2, 3])
    expect([0, 1, 2, 3].map(system.member)).toEqual([4, 10, 30, 65_535])
    expect([system.size, system.faults, system.model]).toEqual([4, 1, "byzantine"])
  })

  it("returns rank -1 for an unknown ID and throws for an invalid rank", () => {
    const system = makeQuorumSystem([1, 2, 4], "crash")
    for (const none of [0, 3, 5, -1, 1.5, Number.NaN]) expect(system.rank(none)).toBe(-1)
    for (const none of [-1, 3, 0.5]) expect(() => system.member(none)).toThrow(InvariantError)
  })

  it("exposes the name and size of each quorum", () => {
    const system = makeQuorumSystem(upTo(7), "byzantine")
    const row = (q: Quorum) => [q.name, q.sizeMin]
    expect(row(system.quorum)).toEqual(["quorum", 5])
    expect(row(system.oneCorrect)).toEqual(["oneCorrect", 3])
    expect(row(system.blocking)).toEqual(["blocking", 3])
    expect(row(system.all)).toEqual(["all", 7])
    expect(makeQuorumSystem(upTo(7), "byzantine", 1).quorum.sizeMin).toBe(5)
    expect(makeQuorumSystem(upTo(7), "byzantine", 0).quorum.sizeMin).toBe(4)
    expect(makeQuorumSystem(upTo(7), "crash", 1).faults).toBe(1)
  })

  it("has monotone quorums, a minimal `needed` and dual blocking sets for all n <= 7", () => {
    for (const model of ["crash", "byzantine"] satisfies Array<FaultModel>) {
      for (let n = 1; n <= 7; n++) {
        const system = makeQuorumSystem(upTo(n), model)
        const sets = subsets(n)
        for (const q of [system.quorum, system.oneCorrect, system.blocking, system.all]) {
          const having = sets.filter((set) => q.has(set))
          expect(Math.min(...having.map((set) => set.count))).toBe(q.sizeMin)
          for (const set of having) {
            for (let rank = 0; rank < n; rank++) {
              expect(q.has(set.clone().unionWith(RankSet.of(n, [rank])))).toBe(true)
            }
          }
        }
        for (const set of sets) {
          expect(system.blocking.has(set)).toBe(!system.quorum.has(set.complement()))
        }
      }
    }
  })

  it("uses the fault model's quorum sizes for random groups", async () => {
    const cases = fc.integer({ min: 1, max: LIMITS.membersMax }).chain((n) =>
      fc.record({
        n: fc.constant(n),
        ranks: fc.uniqueArray(fc.nat(n - 1), { maxLength: n, size: "max" }),
        model: fc.constantFrom<FaultModel>("crash", "byzantine")
      })
    )
    await fc.assert(
      fc.property(cases, ({ n, ranks, model }) => {
        const system = makeQuorumSystem(upTo(n), model)
        const set = RankSet.of(n, ranks)
        expect(system.quorum.has(set)).toBe(ranks.length >= system.quorum.sizeMin)
        expect(system.oneCorrect.has(set)).toBe(
          ranks.length > (model === "crash" ? 0 : system.faults)
        )
      }),
      { numRuns: 50 }
    )
  })

  it("rejects invalid member lists and fault counts", () => {
    const tooMany = upTo(LIMITS.membersMax + 1)
    for (const members of [[], [1, 1], [0], [1.5], [65_536], tooMany]) {
      expect(() => makeQuorumSystem(members, "crash")).toThrow(InvariantError)
    }
    expect(() => makeQuorumSystem([1, 2], "crash", 1)).toThrow(InvariantError)
  })

  it("copies and freezes its member list", () => {
    const members = [2, 1]
    const system = makeQuorumSystem(members, "crash")
    members.push(3)
    expect(system.members).toEqual([1, 2])
    expect(() => (system.members as Array<number>).push(3)).toThrow(TypeError)
  })
})

describe("makeThresholdQuorum", () => {
  it("is never satisfied above the group size and always satisfied at zero", () => {
    expect(makeThresholdQuorum("five", 4, 5).has(new RankSet(4).complement())).toBe(false)
    expect(makeThresholdQuorum("none", 4, 0).has(new RankSet(4))).toBe(true)
  })

  it("rejects a set from a different group size and a fractional threshold", () => {
    expect(() => makeThresholdQuorum("two", 4, 2).has(new RankSet(5))).toThrow(InvariantError)
    expect(() => makeThresholdQuorum("half", 4, 0.5)).toThrow(InvariantError)
  })
})
