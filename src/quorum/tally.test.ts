import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { Tally, type TallyGroup, type VoteValue, valuesEqual } from "./tally.ts"

const bytes = (...values: Array<number>): Uint8Array => Uint8Array.from(values)
const group = <V>(result: TallyGroup<V> | string): TallyGroup<V> => {
  if (typeof result === "string") throw new Error(result)
  return result
}

/** Pairwise distinct values of every type. */
const different: ReadonlyArray<VoteValue> = [
  "",
  "a",
  "1",
  0,
  -0,
  1,
  1.5,
  Number.NaN,
  Number.POSITIVE_INFINITY,
  0n,
  1n,
  true,
  false,
  bytes(),
  bytes(0),
  bytes(1),
  bytes(1, 0),
  [],
  [[]],
  [""],
  [1],
  [1n],
  [bytes(1)],
  [1, 2],
  [2, 1],
  [1, [2]],
  [[1], 2],
  [Number.NaN]
]
/** Returns a deep copy of a value. */
const copy = (value: VoteValue): VoteValue =>
  value instanceof Uint8Array ? value.slice() : Array.isArray(value) ? value.map(copy) : value

const agreement: fc.Arbitrary<VoteValue> = fc.letrec<{ value: VoteValue }>((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.string({ maxLength: 1 }),
    fc.constantFrom<VoteValue>(0, -0, 1, Number.NaN, 0n, 1n, true, false),
    fc.uint8Array({ max: 1, maxLength: 2 }),
    fc.array(tie("value"), { maxLength: 2 })
  )
})).value

/** The reference model: two values are equal exactly if their string forms are equal. */
const text = (value: VoteValue): string =>
  value instanceof Uint8Array
    ? `bytes ${value.join(" ")}`
    : Array.isArray(value)
      ? `[${value.map(text).join(", ")}]`
      : typeof value === "string"
        ? JSON.stringify(value)
        : Object.is(value, -0)
          ? "number -0"
          : `${typeof value} ${value}`

describe("valuesEqual", () => {
  it("compares by value and never equates values of different types", () => {
    different.forEach((a, i) => {
      different.forEach((b, j) => {
        expect(valuesEqual(a, copy(b)), `${text(a)} and ${text(b)}`).toBe(i === j)
      })
    })
  })

  it("matches the reference model for random values", async () => {
    await fc.assert(
      fc.property(agreement, agreement, (a, b) => {
        expect(valuesEqual(a, copy(a))).toBe(true)
        expect(valuesEqual(a, b)).toBe(text(a) === text(b))
        expect(valuesEqual(b, a)).toBe(valuesEqual(a, b))
      }),
      { numRuns: 3000 }
    )
  })

  it("compares Buffers and subarrays by their bytes", () => {
    const whole = bytes(1, 2, 3, 4)
    expect(valuesEqual(whole.subarray(1, 3), bytes(2, 3))).toBe(true)
    expect(valuesEqual(Buffer.from([2, 3]), bytes(2, 3))).toBe(true)
  })

  it("compares deep tuples up to a depth limit without overflowing the stack", () => {
    const deep = (depth: number): VoteValue => {
      let value: VoteValue = "bottom"
      for (let i = 0; i < depth; i++) value = [value]
      return value
    }
    expect(valuesEqual(deep(64), deep(64))).toBe(true)
    expect(valuesEqual(deep(65), deep(65))).toBe(false)
    expect(valuesEqual(deep(1_000_000), deep(1_000_000))).toBe(false)
    const same = deep(1_000_000)
    expect(valuesEqual(same, same)).toBe(true)
  })

  it("compares wide and shared tuples up to a limit, in bounded time", () => {
    /** Builds a tree with 2^depth leaves from only `depth` shared arrays. */
    const shared = (depth: number): VoteValue => {
      let value: VoteValue = ["leaf"]
      for (let i = 0; i < depth; i++) value = [value, value]
      return value
    }
    expect(valuesEqual(shared(16), shared(16))).toBe(true)
    expect(valuesEqual(shared(60), shared(60))).toBe(false)
    const wide = (length: number): VoteValue => new Array<VoteValue>(length).fill(1)
    expect(valuesEqual(wide(1_000_000), wide(1_000_000))).toBe(true)
    expect(valuesEqual(wide(1_100_000), wide(1_100_000))).toBe(false)
  })

  it("never throws on an invalid value, which equals only itself", async () => {
    const circle: Array<unknown> = []
    circle.push(circle)
    const other: Array<unknown> = []
    other.push(other)
    const revoked = Proxy.revocable([], {})
    revoked.revoke()
    const trap = new Proxy([1], {
      get: () => {
        throw new Error("trap")
      }
    })
    const values: Array<unknown> = [
      undefined,
      null,
      {},
      { length: 0 },
      () => 1,
      Symbol("a"),
      new Map(),
      new Date(0),
      new Uint16Array(1),
      new DataView(new ArrayBuffer(1)),
      Object.create(null),
      circle,
      other,
      revoked.proxy,
      trap,
      [undefined],
      [null]
    ]
    values.forEach((a, i) => {
      values.forEach((b, j) => {
        expect(valuesEqual(a as VoteValue, b as VoteValue), `${i} and ${j}`).toBe(i === j)
      })
      for (const b of different) expect(valuesEqual(a as VoteValue, b)).toBe(false)
    })
    await fc.assert(
      fc.property(fc.anything(), fc.anything(), (a, b) => {
        expect(valuesEqual(a as VoteValue, a as VoteValue)).toBe(true)
        valuesEqual(a as VoteValue, b as VoteValue)
      }),
      { numRuns: 1000 }
    )
  })
})

describe("Tally", () => {
  it("groups votes by value and returns the group that each vote joins", () => {
    const tally = new Tally<string>(4)
    const a = group(tally.add(2, "a", "vote of 2 for a"))
    const b = group(tally.add(3, "b", "vote of 3 for b"))
    expect(group(tally.add(0, "a", "vote of 0 for a"))).toBe(a)
    expect(a.value).toBe("a")
    expect(a.count).toBe(2)
    expect(a.voters.ranks()).toEqual([0, 2])
    expect(a.votes()).toEqual([
      { rank: 0, vote: "vote of 0 for a" },
      { rank: 2, vote: "vote of 2 for a" }
    ])
    expect(b.votes()).toEqual([{ rank: 3, vote: "vote of 3 for b" }])
    expect(tally.all().map((one) => one.rank)).toEqual([0, 2, 3])
    expect([tally.getVote(3), tally.getVote(1), tally.getVote(-1)]).toEqual([
      "vote of 3 for b",
      undefined,
      undefined
    ])
    expect(tally.count).toBe(3)
    expect(tally.groups.map((one) => one.value)).toEqual(["a", "b"])
  })

  it("keeps an author's first vote and distinguishes duplicates from equivocations", () => {
    const tally = new Tally<string>(4)
    tally.add(1, bytes(1, 2), "first")
    expect(tally.add(1, bytes(1, 2), "again")).toBe("duplicate")
    expect(tally.add(1, bytes(1, 3), "other")).toBe("equivocation")
    group(tally.add(2, bytes(1, 3), "2"))
    // Another author's vote for the second value changes nothing.
    expect(tally.add(1, bytes(1, 3), "other")).toBe("equivocation")
    expect(tally.getVote(1)).toBe("first")
    expect(tally.count).toBe(2)
    expect(tally.groups.map((one) => one.voters.ranks())).toEqual([[1], [2]])
  })

  it("counts a vote that is stored as `undefined`", () => {
    const tally = new Tally<undefined>(2)
    group(tally.add(0, false, undefined))
    expect(tally.add(0, false, undefined)).toBe("duplicate")
    expect(tally.count).toBe(1)
  })

  it("behaves like a Map in random runs with removals, in small and large groups", async () => {
    const run = fc.constantFrom(1, 3, 4, 32, 33, 100, 1024).chain((size) =>
      fc.tuple(
        fc.constant(size),
        fc.array(fc.tuple(fc.nat(size - 1), fc.option(fc.constantFrom(...different))), {
          maxLength: 60
        })
      )
    )
    await fc.assert(
      fc.property(run, ([size, votes]) => {
        const tally = new Tally<number>(size)
        const first = new Map<number, { key: string; vote: number }>()
        votes.forEach(([rank, value], vote) => {
          if (value === null) {
            tally.remove(rank)
            first.delete(rank)
            return
          }
          const key = text(value)
          const before = first.get(rank)
          const result = tally.add(rank, copy(value), vote)
          if (before !== undefined) {
            expect(result).toBe(before.key === key ? "duplicate" : "equivocation")
            return
          }
          first.set(rank, { key, vote })
          const voters = [...first].filter(([, one]) => one.key === key)
          voters.sort(([a], [b]) => a - b)
          expect(text(group(result).value)).toBe(key)
          expect(group(result).votes()).toEqual(
            voters.map(([author, one]) => ({ rank: author, vote: one.vote }))
          )
        })
        const inOrder = [...first].sort(([a], [b]) => a - b)
        expect(tally.all()).toEqual(inOrder.map(([rank, { vote }]) => ({ rank, vote })))
        expect(tally.count).toBe(first.size)
        for (const [rank, { vote }] of first) expect(tally.getVote(rank)).toBe(vote)
        expect(tally.groups.reduce((sum, { count }) => sum + count, 0)).toBe(first.size)
        expect(tally.groups.every(({ count }) => count > 0)).toBe(true)
      }),
      { numRuns: 300 }
    )
  })

  it("builds the same groups for every arrival order of 4 votes", () => {
    const values = ["a", "b", "a", "b"]
    const orders = (rest: Array<number>): Array<Array<number>> =>
      rest.length === 0
        ? [[]]
        : rest.flatMap((x) => orders(rest.filter((y) => y !== x)).map((o) => [x, ...o]))
    for (const order of orders([0, 1, 2, 3])) {
      const tally = new Tally<string>(4)
      for (const rank of order) tally.add(rank, values[rank]!, `vote of ${rank}`)
      const seen = tally.groups.toSorted((x, y) => (String(x.value) < String(y.value) ? -1 : 1))
      expect(seen.map((one) => one.voters.ranks())).toEqual([
        [0, 2],
        [1, 3]
      ])
      expect(tally.all().map((one) => one.vote)).toEqual([0, 1, 2, 3].map((r) => `vote of ${r}`))
    }
  })
})
