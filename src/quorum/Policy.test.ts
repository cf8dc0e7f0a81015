import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import type { FaultModel } from "./FaultModel.ts"
import * as Policy from "./Policy.ts"
import { makeQuorumSystem, type QuorumSystem } from "./QuorumSystem.ts"
import type { Quorum } from "./quorumPredicate.ts"
import type { Vote } from "./Vote.ts"

/** A node's reply, or `undefined` if the node failed. */
interface Event {
  readonly rank: number
  readonly reply: string | undefined
}
type History = ReadonlyArray<Event>

const makeSystem = (n: number, model: FaultModel): QuorumSystem =>
  makeQuorumSystem(
    Array.from({ length: n }, (_, rank) => 10 * (rank + 1)),
    model
  )
const everyone = (system: QuorumSystem): RankSet => new RankSet(system.size).complement()

/** A policy, paired with a reference model that decides whether a set of replies satisfies it. */
interface Case {
  readonly name: string
  readonly policy: Policy.Policy<string, unknown>
  readonly answered: (replies: History, system: QuorumSystem, targets: RankSet) => boolean
}
const listRanks = (replies: History): ReadonlyArray<number> => replies.map(({ rank }) => rank)
const atLeast =
  (needed: (system: QuorumSystem, targets: RankSet) => number): Case["answered"] =>
  (replies, system, targets) =>
    replies.length >= needed(system, targets)
const agreed =
  (enough: (system: QuorumSystem) => Quorum): Case["answered"] =>
  (replies, system) =>
    replies.some(({ reply }) => {
      const same = replies.filter((other) => other.reply === reply)
      return enough(system).has(RankSet.of(system.size, listRanks(same)))
    })
/** A quorum that is not a threshold: rank 0 plus any other rank, or every rank except 0. */
const lopsided = (system: QuorumSystem): Quorum => ({
  name: "lopsided",
  sizeMin: Math.min(2, system.size - 1),
  has: (set) => (set.has(0) ? set.count >= 2 : set.size > 1 && set.count === set.size - 1)
})

const cases: ReadonlyArray<Case> = [
  { name: "first", policy: Policy.first(), answered: atLeast(() => 1) },
  {
    name: "majority",
    policy: Policy.majority(),
    answered: atLeast((_, targets) => Math.floor(targets.count / 2) + 1)
  },
  { name: "quorum", policy: Policy.quorum(), answered: atLeast((system) => system.quorum.sizeMin) },
  { name: "all", policy: Policy.all(), answered: atLeast((_, targets) => targets.count) },
  { name: "threshold(2)", policy: Policy.threshold(2), answered: atLeast(() => 2) },
  {
    name: "matching",
    policy: Policy.matching((reply: string) => reply),
    answered: agreed((system) => system.oneCorrect)
  },
  {
    name: "matching with the default quorum",
    policy: Policy.matching((reply: string) => reply, { quorum: (system) => system.quorum }),
    answered: agreed((system) => system.quorum)
  },
  {
    name: "matching with an asymmetric quorum",
    policy: Policy.matching((reply: string) => reply, { quorum: lopsided }),
    answered: agreed(lopsided)
  }
]

const filterReplies = (history: History): History =>
  history.filter(({ reply }) => reply !== undefined)

/** Returns whether any combination of replies from the pending nodes would satisfy the policy. */
const possibleByFutures = (
  answered: Case["answered"],
  history: History,
  pending: ReadonlyArray<number>,
  system: QuorumSystem,
  targets: RankSet
): boolean => {
  const [rank, ...rest] = pending
  if (rank === undefined) return false
  return ["a", "b", "c", undefined].some((reply) => {
    const next = [...history, { rank, reply }]
    return (
      (reply !== undefined && answered(filterReplies(next), system, targets)) ||
      possibleByFutures(answered, next, rest, system, targets)
    )
  })
}

/** Checks every step of every order in which the targets can reply "a" or "b", or fail. */
const walk = (testCase: Case, system: QuorumSystem, targets: RankSet): number => {
  const futures = new Map<string, boolean>()
  let steps = 0
  const visit = (history: History, pending: ReadonlyArray<number>): void => {
    const count = testCase.policy.start(system, targets)
    let answers = 0
    history.forEach(({ rank, reply }, i) => {
      if (reply === undefined) return
      const result = count.add(system.member(rank), reply)
      const due =
        answers === 0 && testCase.answered(filterReplies(history.slice(0, i + 1)), system, targets)
      if ((result !== undefined) !== due)
        throw new Error(`${testCase.name}: ${JSON.stringify(history)}`)
      if (due) answers++
    })
    steps++
    if (answers > 0) return
    const state = history.toSorted((x, y) => x.rank - y.rank)
    const key = JSON.stringify([state, pending])
    const possible =
      futures.get(key) ?? possibleByFutures(testCase.answered, state, pending, system, targets)
    futures.set(key, possible)
    const seen = count.canSucceed(RankSet.of(system.size, pending))
    if (seen !== possible)
      throw new Error(`${testCase.name} says ${seen}: ${JSON.stringify(history)}`)
    if (count.received() > filterReplies(history).length) throw new Error("counts more than came")
    for (const rank of pending) {
      const rest = pending.filter((other) => other !== rank)
      for (const reply of ["a", "b", undefined]) visit([...history, { rank, reply }], rest)
    }
  }
  visit([], targets.ranks())
  return steps
}

describe("every policy", () => {
  for (const model of ["crash", "byzantine"] satisfies Array<FaultModel>) {
    for (const one of cases) {
      it(`${one.name} (${model}): settles as early as possible in every order, n <= 4`, () => {
        for (let n = 1; n <= 4; n++) {
          const system = makeSystem(n, model)
          for (let size = 1; size <= n; size++) {
            // Target the last members, so that their ranks differ from their indexes in the list.
            const ranks = Array.from({ length: size }, (_, i) => n - size + i)
            expect(walk(one, system, RankSet.of(n, ranks))).toBeGreaterThan(0)
          }
        }
      })
    }
  }

  it("matches its reference model for random calls to up to 7 nodes", async () => {
    const call = fc.integer({ min: 1, max: 7 }).chain((n) =>
      fc.record({
        n: fc.constant(n),
        one: fc.constantFrom(...cases),
        model: fc.constantFrom<FaultModel>("crash", "byzantine"),
        order: fc.shuffledSubarray(Array.from({ length: n }, (_, rank) => rank)),
        replies: fc.array(fc.constantFrom("a", "b", undefined), { minLength: n, maxLength: n })
      })
    )
    await fc.assert(
      fc.property(call, ({ n, one, model, order, replies }) => {
        const system = makeSystem(n, model)
        const targets = everyone(system)
        const count = one.policy.start(system, targets)
        const history = order.map((rank, i) => ({ rank, reply: replies[i] }))
        for (let i = 0; i < history.length; i++) {
          const { rank, reply } = history[i]!
          const soFar = history.slice(0, i + 1)
          const due = one.answered(filterReplies(soFar), system, targets)
          const result = reply === undefined ? undefined : count.add(system.member(rank), reply)
          expect(result !== undefined).toBe(due && reply !== undefined)
          if (due) return
          const pending = targets.minus(RankSet.of(n, listRanks(soFar)))
          expect(count.canSucceed(pending)).toBe(
            possibleByFutures(one.answered, soFar, pending.ranks(), system, targets)
          )
        }
      }),
      { numRuns: 400 }
    )
  })

  it("counts one reply per target and ignores other nodes", () => {
    const system = makeSystem(4, "byzantine")
    const targets = RankSet.of(4, [0, 1, 2])
    const never = Policy.fold<string, number>(
      0,
      (sum) => sum + 1,
      () => false
    )
    for (const policy of [...cases.map((one) => one.policy), never]) {
      const count = policy.start(system, targets)
      const outsiders: ReadonlyArray<NodeId> = [40, 11, 0, -1, Number.NaN]
      for (const from of outsiders) expect(count.add(from, "a")).toBeUndefined()
      expect(count.received()).toBe(0)
    }
    const count = Policy.all().start(system, targets)
    count.add(10, "a")
    for (const reply of ["a", "b", "a"]) expect(count.add(10, reply)).toBeUndefined()
    expect(count.received()).toBe(1)
  })

  it("produces its result once and ignores later replies", () => {
    for (const { name, policy } of cases) {
      const system = makeSystem(4, "crash")
      const count = policy.start(system, everyone(system))
      const answers = [10, 20, 30, 40]
        .map((from) => count.add(from, "a"))
        .filter((a) => a !== undefined)
      expect(answers, name).toHaveLength(1)
    }
    const system = makeSystem(3, "crash")
    const count = Policy.majority<string>().start(system, everyone(system))
    count.add(30, "c")
    const result = count.add(10, "a")?.result
    count.add(20, "b")
    expect(result).toEqual([
      { from: 10, message: "a" },
      { from: 30, message: "c" }
    ])
  })

  it("keeps separate state for each call and copies the targets", () => {
    const system = makeSystem(3, "crash")
    const policy = Policy.majority<string>()
    const targets = everyone(system)
    const [one, other] = [policy.start(system, targets), policy.start(system, targets)]
    one.add(10, "a")
    expect(other.received()).toBe(0)
    targets.remove(1)
    expect(one.add(20, "b")).toBeDefined()
  })

  it("cannot succeed if the call has too few targets", () => {
    const system = makeSystem(4, "byzantine")
    for (const { policy } of cases) {
      expect(policy.start(system, new RankSet(4)).canSucceed(new RankSet(4))).toBe(false)
    }
    const two = RankSet.of(4, [0, 1])
    expect(Policy.quorum().start(system, two).canSucceed(two)).toBe(false)
    expect(Policy.threshold(3).start(system, two).canSucceed(two)).toBe(false)
    expect(Policy.majority().start(system, two).canSucceed(two)).toBe(true)
  })

  it("reports how many replies it needs", () => {
    const system = makeSystem(7, "byzantine")
    const needed = cases.map(({ policy }) => policy.start(system, RankSet.of(7, [0, 1, 2])).needed)
    expect(needed).toEqual([1, 2, 5, 3, 2, 3, 5, 2])
  })
})

describe("Policy.threshold and Policy.readWrite", () => {
  it("validate read and write quorums when they are constructed", () => {
    const nodes = [1, 2, 3, 4]
    const some = (needed: number) => ({ needed, of: nodes })
    const { read, write } = Policy.readWrite({ read: some(2), write: some(3) })
    const start = (policy: Policy.Policy<string, ReadonlyArray<Vote<string>>>) =>
      policy.start(makeQuorumSystem(nodes, "crash"), RankSet.of(4, [0, 1, 2, 3]))
    for (const [policy, needed] of [
      [read<string>(), 2],
      [write<string>(), 3]
    ] as const) {
      const count = start(policy)
      const answers = nodes.map((node) => count.add(node, "a")?.result.length)
      expect(answers.indexOf(needed)).toBe(needed - 1)
    }
    expect(() => Policy.readWrite({ read: some(1), write: some(3) })).toThrow(
      /^the "read" quorum \{[0-9]\} and the "write" quorum \{.*\} do not intersect; increase/
    )
    expect(() => Policy.readWrite({ read: some(4), write: some(2) })).toThrow(
      /"write" .* and the "write"/
    )
    for (const wrong of [some(0), some(5), some(1.5), { needed: 1, of: [some(9)] }]) {
      expect(() => Policy.readWrite({ read: wrong, write: some(3) })).toThrow(
        /^invalid quorum rule/
      )
    }
    expect(() => read().start(makeQuorumSystem(nodes, "byzantine"), new RankSet(4))).toThrow(
      'readWrite does not support Byzantine groups; define "quorums" in the group file'
    )
  })
  it("reject a threshold that is not a positive integer", () => {
    for (const k of [0, -1, 1.5, Number.NaN, Number.POSITIVE_INFINITY]) {
      expect(() => Policy.threshold(k)).toThrow(
        `invalid threshold ${k}: expected a positive integer`
      )
    }
  })
})

describe("Policy.matching", () => {
  interface Reply {
    readonly key: Uint8Array
    readonly node: number
  }
  const reply = (node: number, ...key: Array<number>): Reply => ({
    key: Uint8Array.from(key),
    node
  })

  it("compares keys by value and returns one of the matching replies", () => {
    const system = makeSystem(4, "byzantine")
    const count = Policy.matching((r: Reply) => [r.key, "x"]).start(system, everyone(system))
    expect(count.add(10, reply(10, 1, 2))).toBeUndefined()
    expect(count.add(20, reply(20, 1, 3))).toBeUndefined()
    expect(count.received()).toBe(1)
    expect(count.add(30, reply(30, 1, 2))).toEqual({ result: reply(30, 1, 2) })
    expect(count.received()).toBe(2)
  })

  it("never accepts the replies of f faulty nodes alone", () => {
    for (const n of [4, 7, 10]) {
      const system = makeSystem(n, "byzantine")
      const count = Policy.matching((r: string) => r).start(system, everyone(system))
      for (let i = 0; i < system.faults; i++)
        expect(count.add(system.member(i), "lie")).toBeUndefined()
      const correct = Array.from({ length: system.faults + 1 }, (_, i) =>
        count.add(system.member(system.faults + i), "truth")
      )
      expect(correct.filter((result) => result !== undefined)).toEqual([{ result: "truth" }])
    }
  })

  it("fails as soon as no value can collect enough replies", () => {
    const system = makeSystem(4, "byzantine")
    const quorum = (s: QuorumSystem): Quorum => s.quorum
    const count = Policy.matching((r: string) => r, { quorum }).start(system, everyone(system))
    count.add(10, "a")
    count.add(20, "b")
    expect(count.canSucceed(RankSet.of(4, [2, 3]))).toBe(true)
    expect(count.canSucceed(RankSet.of(4, [3]))).toBe(false)
    count.add(30, "a")
    expect(count.canSucceed(RankSet.of(4, [3]))).toBe(true)
    expect(count.canSucceed(new RankSet(4))).toBe(false)
    // Node 20 has replied "b", so it cannot reply again even if it is listed as pending.
    expect(count.canSucceed(RankSet.of(4, [0, 1, 2]))).toBe(false)
  })

  it("treats a reply as unique when the key function throws", () => {
    const system = makeSystem(4, "byzantine")
    const key = (r: { text?: string }): string => r.text!.trim()
    const count = Policy.matching(key).start(system, everyone(system))
    expect(count.add(10, {})).toBeUndefined()
    expect(count.add(20, {})).toBeUndefined()
    expect(count.canSucceed(RankSet.of(4, [2, 3]))).toBe(true)
    expect(count.canSucceed(RankSet.of(4, [3]))).toBe(false)
    count.add(30, { text: "a" })
    expect(count.add(40, { text: " a" })).toEqual({ result: { text: " a" } })
    const none = Policy.matching((r: { text?: string }) => r.text as string)
    const other = none.start(system, everyone(system))
    expect([other.add(10, {}), other.add(20, {}), other.received()]).toEqual([
      undefined,
      undefined,
      0
    ])
  })
})

describe("Policy.fold", () => {
  const sum = Policy.fold(
    0,
    (total: number, reply: number) => {
      if (!Number.isInteger(reply)) throw new Error("not a number")
      return total + reply
    },
    (total) => total >= 10
  )

  it("accumulates replies until its completion predicate holds", () => {
    const system = makeSystem(4, "crash")
    const count = sum.start(system, everyone(system))
    expect([count.add(10, 4), count.add(20, 5)]).toEqual([undefined, undefined])
    expect(count.received()).toBe(2)
    expect(count.canSucceed(RankSet.of(4, [2, 3]))).toBe(true)
    expect(count.add(30, 6)).toEqual({ result: 15 })
    expect(count.add(40, 6)).toBeUndefined()
  })

  it("starts each call from the initial value and passes the node and the reply count", () => {
    const seen: Array<unknown> = []
    const names = Policy.fold<string, ReadonlyArray<string>>(
      [],
      (list, reply, from) => [...list, `${from}: ${reply}`],
      (list, count) => seen.push([list.length, count]) === 0 || count === 2
    )
    const system = makeSystem(3, "crash")
    for (let call = 0; call < 2; call++) {
      const count = names.start(system, everyone(system))
      count.add(30, "c")
      expect(count.add(10, "a")).toEqual({ result: ["30: c", "10: a"] })
    }
    expect(seen).toEqual([
      [1, 1],
      [2, 2],
      [1, 1],
      [2, 2]
    ])
  })

  it("ignores a reply on which the reducer throws, and fails once no node is pending", () => {
    const system = makeSystem(3, "crash")
    const count = sum.start(system, everyone(system))
    count.add(10, 4)
    expect(count.add(20, 0.5)).toBeUndefined()
    expect(count.received()).toBe(1)
    expect(count.canSucceed(RankSet.of(3, [2]))).toBe(true)
    expect(count.add(30, 5)).toBeUndefined()
    expect(count.canSucceed(new RankSet(3))).toBe(false)
  })
})
