import { assert, describe, expectTypeOf, it } from "@effect/vitest"
import {
  Cause,
  Context,
  Duration,
  Effect,
  Exit,
  Fiber,
  Logger,
  pipe,
  Result,
  Schema,
  Scope
} from "effect"
import { TestClock } from "effect/testing"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { CallError } from "./CallError.ts"
import type { CollectOptions } from "./collect.ts"
import * as Quorum from "./Quorum.ts"

// biome-ignore lint/nursery/noJsRestrictedProperties: these delays use the test clock
const delayed = <A, E>(ms: number, effect: Effect.Effect<A, E>) => Effect.delay(effect, ms)

/** Wraps Effects, and records the IDs of those that finished and those that were interrupted. */
const track = <A, E>(effects: ReadonlyArray<Effect.Effect<A, E>>) => {
  const finished: Array<number> = []
  const interrupted: Array<number> = []
  const tracked = effects.map((effect, i) =>
    Effect.onExit(effect, (exit) =>
      Effect.sync(() => void (Exit.hasInterrupts(exit) ? interrupted : finished).push(i + 1))
    )
  )
  return { tracked, finished, interrupted }
}

/** Runs an Effect while the test clock advances by `ms`. */
const runFor = <A, E, R>(ms: number, effect: Effect.Effect<A, E, R>) =>
  Effect.flatMap(Effect.forkChild(effect), (fiber) =>
    Effect.andThen(TestClock.adjust(ms), Fiber.await(fiber))
  )

const getDefect = (exit: Exit.Exit<unknown, unknown>): unknown => {
  assert(Exit.isFailure(exit) && exit.cause.reasons.every(Cause.isDieReason))
  return Cause.squash(exit.cause)
}

const between = (minimum: number, maximum: number) =>
  Schema.Int.check(Schema.isBetween({ minimum, maximum }))

/** A node that succeeds with "a" or "b", or fails. Lower priorities finish earlier. */
const Node = Schema.Struct({ value: Schema.Literals(["a", "b", "fail"]), priority: between(0, 9) })
const Nodes = Schema.NonEmptyArray(Node).check(Schema.isMaxLength(7))
interface Arrival {
  readonly from: number
  readonly value: string
  readonly ms: number
}

/** The replies that count toward a result, given the successful replies so far. */
type Backers = (replies: ReadonlyArray<Arrival>) => ReadonlyArray<Arrival>
const anyReplies: Backers = (replies) => replies
const equalReplies: Backers = (replies) =>
  [...Map.groupBy(replies, ({ value }) => value).values()].reduce(
    (best, group) => (group.length > best.length ? group : best),
    []
  )
const toVotes = (backers: ReadonlyArray<Arrival>) =>
  backers.map(({ from, value }) => ({ from, message: value })).sort((a, b) => a.from - b.from)
const toValue = (backers: ReadonlyArray<Arrival>) => backers[0]!.value

/** The reference: finds the shortest prefix of the arrivals that decides the outcome. */
const decide = (arrivals: ReadonlyArray<Arrival>, needed: number, getBackers: Backers) => {
  for (let count = 0; ; count++) {
    const [seen, rest] = [arrivals.slice(0, count), arrivals.slice(count)]
    const backers = getBackers(seen.filter(({ value }) => value !== "fail"))
    if (backers.length >= needed || backers.length + rest.length < needed)
      return { seen, rest, backers }
  }
}

type Run = (
  effects: ReadonlyArray<Effect.Effect<string, string>>,
  options: CollectOptions
) => Effect.Effect<unknown, CallError<string>, Scope.Scope>
const byzantineFaults = (n: number) => Math.floor((n - 1) / 3)
const byzantine = (n: number, options: CollectOptions) =>
  ({ ...options, faults: "byzantine", ...(n < 4 && { f: 0 }) }) as const

describe.each<[string, Run, (n: number) => number, Backers, (it: Array<Arrival>) => unknown]>([
  ["first", (it, o) => Quorum.collect(it, Quorum.first(), o), () => 1, anyReplies, toValue],
  ["all", (it, o) => Quorum.collect(it, Quorum.all(), o), (n) => n, anyReplies, toVotes],
  [
    "majority, in a pipe",
    (it, o) => pipe(it, Quorum.collect(Quorum.majority(), o)),
    (n) => Math.floor(n / 2) + 1,
    anyReplies,
    toVotes
  ],
  [
    "threshold",
    (it, o) => Quorum.collect(it, Quorum.threshold(3), o),
    () => 3,
    anyReplies,
    toVotes
  ],
  [
    "a Byzantine quorum",
    (it, o) => Quorum.collect(it, Quorum.quorum(), byzantine(it.length, o)),
    (n) => Math.floor((n + byzantineFaults(n)) / 2) + 1,
    anyReplies,
    toVotes
  ],
  ["race", (it, o) => Quorum.race(it, String, o), () => 1, equalReplies, toValue],
  [
    "a Byzantine race, in a pipe",
    (it, o) =>
      pipe(
        it,
        Quorum.race((value) => value, byzantine(it.length, o))
      ),
    (n) => byzantineFaults(n) + 1,
    equalReplies,
    toValue
  ]
])("Quorum.collect with %s", (_, run, getNeeded, getBackers, toResult) => {
  it.effect.prop(
    "decides when and what the reference decides, and interrupts or finishes the rest",
    { nodes: Nodes, rest: Schema.Literals(["interrupt", "finish"]) },
    Effect.fnUntraced(function* ({ nodes, rest }) {
      const arrivals = nodes.map(({ value, priority }, i) => {
        return { from: i + 1, value, ms: 10 * priority + i + 1 }
      })
      const { tracked, finished, interrupted } = track(
        arrivals.map(({ from, value, ms }) =>
          delayed(ms, value === "fail" ? Effect.fail(`error ${from}`) : Effect.succeed(value))
        )
      )
      const needed = getNeeded(nodes.length)
      const inOrder = arrivals.toSorted((a, b) => a.ms - b.ms)
      const expected = decide(inOrder, needed, getBackers)
      const ids = (list: ReadonlyArray<Arrival>) => list.map(({ from }) => from).sort()

      const timed = yield* runFor(100, Effect.timed(Effect.result(run(tracked, { rest }))))
      const [duration, result] = yield* timed
      assert.strictEqual(Duration.toMillis(duration), expected.seen.at(-1)?.ms ?? 0)
      if (expected.backers.length >= needed) {
        assert.deepStrictEqual(result, Result.succeed(toResult([...expected.backers])))
      } else {
        assert(Result.isFailure(result))
        const { outcomes, received } = result.failure
        const select = (outcome: string) => outcomes.filter((it) => it.outcome === outcome)
        const failures = select("failed").map(({ node, error }) => ({ from: node, error }))
        const pending = select("pending").map(({ node }) => node)
        const failed = ids(expected.seen.filter(({ value }) => value === "fail"))
        assert.deepStrictEqual(
          { needed: result.failure.needed, received, failures, pending },
          {
            needed,
            received: expected.backers.length,
            failures: failed.map((from) => ({ from, error: `error ${from}` })),
            pending: ids(expected.rest)
          }
        )
      }
      // A policy that can never succeed starts no Effect.
      const losers = expected.seen.length === 0 ? [] : expected.rest
      const finishing = rest === "finish" ? losers : []
      assert.deepStrictEqual(finished.sort(), ids([...expected.seen, ...finishing]))
      assert.deepStrictEqual(interrupted.sort(), rest === "finish" ? [] : ids(losers))
    }, Effect.scoped),
    { arbitrary: { runs: 60, size: 20, seed: 1 } }
  )
})

describe.each(["interrupt", "finish"] as const)("Quorum.collect with rest: %s", (rest) => {
  it.effect("dies with an Effect's defect, and interrupts the other Effects", () =>
    Effect.gen(function* () {
      const bug = new Error("bug")
      const failsAndDies = Effect.failCause(Cause.combine(Cause.die(bug), Cause.fail("error")))
      const { tracked, interrupted } = track([delayed(1, failsAndDies), delayed(2, Effect.void)])
      const exit = yield* runFor(2, Quorum.collect(tracked, Quorum.first(), { rest }))
      assert.strictEqual(getDefect(exit), bug)
      assert.deepStrictEqual(interrupted, [2])
    })
  )

  it.effect("dies if the policy throws", () =>
    Effect.gen(function* () {
      const { tracked, interrupted } = track([delayed(1, Effect.void), Effect.never])
      const policy = Quorum.fold(
        0,
        () => 0,
        () => assert.fail("policy bug")
      )
      const exit = yield* runFor(1, Quorum.collect(tracked, policy, { rest }))
      assert.include(String(getDefect(exit)), "policy bug")
      assert.deepStrictEqual(interrupted, [2])
    })
  )

  it.effect("interrupts every Effect when the caller is interrupted", () =>
    Effect.gen(function* () {
      const { tracked, interrupted } = track([Effect.never, Effect.never])
      const collecting = Quorum.collect(tracked, Quorum.all(), { rest })
      yield* runFor(5, Effect.timeoutOption(collecting, 5))
      assert.deepStrictEqual(interrupted, [1, 2])
    })
  )

  it.effect("is interrupted when an Effect interrupts itself", () =>
    Effect.gen(function* () {
      const { tracked, interrupted } = track([delayed(1, Effect.interrupt), Effect.never])
      const exit = yield* runFor(1, Quorum.collect(tracked, Quorum.first(), { rest }))
      assert(Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause))
      assert.deepStrictEqual(interrupted, [1, 2])
    })
  )

  it.effect("logs a defect that occurs after the decision", () => {
    const logged: Array<unknown> = []
    const logger = Logger.layer([Logger.make(({ cause }) => logged.push(Cause.squash(cause)))])
    return Effect.gen(function* () {
      const loser = Effect.ensuring(delayed(2, Effect.void), Effect.die("late"))
      const collecting = Quorum.collect([delayed(1, Effect.void), loser], Quorum.first(), { rest })
      assert.isTrue(Exit.isSuccess(yield* runFor(2, collecting)))
      assert.deepStrictEqual(logged, ["late"])
    }).pipe(Effect.provide(logger))
  })
})

describe("Quorum.collect", () => {
  it.effect("waits for the finalizers of the interrupted Effects", () =>
    Effect.gen(function* () {
      const loser = Effect.ensuring(Effect.never, delayed(7, Effect.void))
      const collecting = Quorum.collect([delayed(1, Effect.void), loser], Quorum.first())
      const [duration] = yield* yield* runFor(8, Effect.timed(collecting))
      assert.strictEqual(Duration.toMillis(duration), 8)
    })
  )

  it.effect("interrupts the losers in an uninterruptible region", () =>
    Effect.uninterruptible(Quorum.collect([Effect.never, Effect.void], Quorum.first()))
  )

  it.effect("interrupts the unfinished Effects when their scope closes", () =>
    Effect.gen(function* () {
      const { tracked, interrupted } = track([delayed(1, Effect.void), Effect.never])
      const scope = yield* Scope.make()
      const collecting = Quorum.collect(tracked, Quorum.first(), { rest: "finish" })
      yield* runFor(1, Scope.provide(collecting, scope))
      assert.isEmpty(interrupted)
      yield* Scope.close(scope, Exit.void)
      assert.deepStrictEqual(interrupted, [2])
    })
  )

  it.effect('gives the rest five seconds with rest: "finish" in a finalizer', () =>
    Effect.gen(function* () {
      const effects = [delayed(1, Effect.void), delayed(4_000, Effect.void), Effect.never]
      const { tracked, finished, interrupted } = track(effects)
      const release = Effect.orDie(Quorum.collect(tracked, Quorum.first(), { rest: "finish" }))
      const exit = yield* runFor(5_001, Effect.scoped(Effect.addFinalizer(() => release)))
      assert.deepStrictEqual([exit, finished, interrupted], [Exit.void, [1, 2], [3]])
    })
  )

  it.effect("leaves an Effect's resources open in the caller's scope", () =>
    Effect.gen(function* () {
      let isOpen = true
      const resource = Effect.acquireRelease(Effect.void, () => Effect.sync(() => (isOpen = false)))
      yield* Quorum.collect([resource], Quorum.all())
      assert.isTrue(isOpen)
    })
  )

  it.effect("uses a Map's keys as IDs, and the quorums of the given system", () =>
    Effect.gen(function* () {
      const effects = new Map([30, 10].map((id) => [id, Effect.succeed(-id)]))
      const votes = yield* Quorum.collect(effects, Quorum.quorum())
      assert.deepStrictEqual(votes, [
        { from: 10, message: -10 },
        { from: 30, message: -30 }
      ])
      const system = makeQuorumSystem([10, 20, 30, 40, 50], "crash")
      const error = yield* Effect.flip(Quorum.collect(effects, Quorum.quorum(), { system }))
      assert.deepStrictEqual([error.needed, error.tookEffect], [3, "no"])
    })
  )

  it.effect.each([
    { ids: [], options: {}, message: "invalid number of nodes 0: expected 1 to 1024" },
    {
      ids: [],
      options: { system: makeQuorumSystem([1, 2], "crash") },
      message: "invalid number of nodes 0: expected 1 to 1024"
    },
    {
      ids: [1, 2, 3],
      options: { faults: "byzantine" as const },
      message:
        'too few nodes (3) to tolerate 1 byzantine fault; list at least 4 nodes or set "f": 0'
    },
    { ids: [0], options: {}, message: "invalid node ID 0: expected an integer from 1 to 65535" },
    {
      ids: [3],
      options: { system: makeQuorumSystem([1, 2], "crash") },
      message: "unknown node 3: expected one of 1, 2"
    }
  ])("dies with $message", ({ ids, options, message }) =>
    Effect.gen(function* () {
      const effects = new Map(ids.map((id) => [id, Effect.void]))
      const exit = yield* Effect.exit(Quorum.collect(effects, Quorum.all(), options))
      assert.strictEqual(String(getDefect(exit)), `RangeError: ${message}`)
    })
  )

  it("infers the result, the errors and the services", () => {
    class Db extends Context.Service<Db, number>()("Db") {}
    type Votes = ReadonlyArray<Vote<number>>
    const reads: ReadonlyArray<Effect.Effect<number, "down", Db>> = []
    type Collected<A, R = Db> = Effect.Effect<A, CallError<"down">, R>
    const majority = Quorum.collect(reads, Quorum.majority())
    expectTypeOf(majority).toEqualTypeOf<Collected<Votes>>()
    const piped = pipe(reads, Quorum.collect(Quorum.majority(), { rest: "finish" }))
    expectTypeOf(piped).toEqualTypeOf<Collected<Votes, Db | Scope.Scope>>()
    const shared = Quorum.majority()
    expectTypeOf(Quorum.collect(reads, shared)).toEqualTypeOf<Collected<Votes>>()
    expectTypeOf(pipe(reads, Quorum.collect(shared))).toEqualTypeOf<Collected<Votes>>()
    const matched = Quorum.collect(
      reads,
      Quorum.matching((it) => it.toFixed())
    )
    expectTypeOf(matched).toEqualTypeOf<Collected<number>>()
    const summed = Quorum.collect(
      reads,
      Quorum.fold(
        "",
        (sum, it) => sum + it.toFixed(),
        () => true
      )
    )
    expectTypeOf(summed).toEqualTypeOf<Collected<string>>()
    const raced = pipe(
      reads,
      Quorum.race((it) => it.toFixed())
    )
    expectTypeOf(raced).toEqualTypeOf<Collected<number>>()
    const mixed = Quorum.race([reads[0]!, Effect.fail(404 as const)], (it) => it.toFixed())
    expectTypeOf(mixed).toEqualTypeOf<Effect.Effect<number, CallError<"down" | 404>, Db>>()
  })
})
