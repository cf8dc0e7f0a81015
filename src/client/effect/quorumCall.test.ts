import { describe, expect, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Stream } from "effect"
import {
  bytes,
  decode,
  EMPTY_SIZE,
  getRecipients,
  TestClient,
  type TestClientOptions
} from "../../../test/support/harnesses/callTable.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import {
  all,
  first,
  fold,
  majority,
  matching,
  type Policy,
  threshold
} from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import { CallError } from "./CallError.ts"
import { type QuorumCallSpec, quorumCall, streamReplies } from "./quorumCall.ts"

const NAME = "test.v1.Test/Call"
type RepliesSpec<R> = Parameters<typeof streamReplies<R>>[1]

const makeSpec = (client: TestClient): RepliesSpec<number> => ({
  name: NAME,
  method: 7,
  call: "quorum",
  body: () => bytes(1),
  targets: client.system.members,
  decode,
  timeoutMs: 1_000
})

const makeCall = <A>(
  client: TestClient,
  policy: Policy<number, A>,
  more: Partial<QuorumCallSpec<number, A>> = {}
) => quorumCall<number, A>(client.port, { ...makeSpec(client), policy, ...more })

/** A node's response to each request: a value, an error code, or undefined for no response. */
type Behaviour = (node: number) => number | ErrorCode | undefined

const serve = (client: TestClient, behaviour: Behaviour): void => {
  for (let asked = client.asked(); asked.length > 0; asked = client.asked()) {
    for (const attempt of asked) {
      const does = behaviour(attempt.to)
      if (typeof does === "number") client.reply(attempt, does)
      else if (does !== undefined) client.fail(attempt, does)
    }
  }
}

/** Runs a call until its deadline against nodes with the given behavior. */
const run = <A>(call: (client: TestClient) => Effect.Effect<A, CallError>, behaviour: Behaviour) =>
  Effect.gen(function* () {
    const client = makeConnectedClient({ nodes: 3 })
    const fiber = yield* Effect.forkChild(call(client), { startImmediately: true })
    serve(client, behaviour)
    client.take()
    client.pass(1_000)
    const exit = yield* Fiber.await(fiber)
    expect({ ...client.core.size(), sessions: 0 }).toEqual(EMPTY_SIZE)
    return yield* exit
  })

const makeConnectedClient = (options: TestClientOptions): TestClient => {
  const client = new TestClient(options)
  return client.up(...client.system.members)
}

const messages = <V>(votes: ReadonlyArray<Vote<V>>) => votes.map(({ message }) => message)

describe("quorumCall", () => {
  it.effect("succeeds with the policy's result", () =>
    Effect.gen(function* () {
      const votes = yield* run(
        (client) => makeCall(client, majority()),
        (node) => node * 10
      )
      expect(messages(votes)).toEqual([10, 20])
    })
  )

  it.effect("starts a new call each time the Effect runs", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const call = makeCall(client, first())
      expect(client.take()).toEqual([])
      for (const index of [1, 2]) {
        const fiber = yield* Effect.forkChild(call, { startImmediately: true })
        const asked = client.asked()
        expect(asked.map(({ message }) => message.index)).toEqual([index, index, index])
        for (const attempt of asked) client.reply(attempt, index)
        expect(yield* Fiber.join(fiber)).toBe(index)
      }
    })
  )

  it.effect("P10: cancels its attempts and releases its state when it is interrupted", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const fiber = yield* Effect.forkChild(makeCall(client, all()), { startImmediately: true })
      const [one] = client.asked()
      client.reply(one!, 1)
      yield* Fiber.interrupt(fiber)
      expect(getRecipients(client.cancels())).toEqual([2, 3])
      expect(client.core.size()).toMatchObject({ ...EMPTY_SIZE, sessions: 3 })
    })
  )

  it.effect("sends no cancellation if it is interrupted after completing", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const fiber = yield* Effect.forkChild(makeCall(client, first()), { startImmediately: true })
      client.reply(client.asked()[0]!, 1)
      yield* Fiber.interrupt(fiber)
      expect(client.take()).toEqual([])
    })
  )

  it.effect("fails if the client is at capacity or closed", () =>
    Effect.gen(function* () {
      const client = new TestClient({ limits: { callsOpenMax: 0 } })
      const failed = yield* Effect.flip(makeCall(client, majority()))
      expect(failed.code).toBe("resource_exhausted")
      client.core.close()
      expect((yield* Effect.flip(makeCall(client, majority()))).code).toBe("canceled")
    })
  )

  it.effect("fails with a CallError whose message is one line that starts with the code", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 5 })
      client.down(5, "connection\nrefused")
      const call = makeCall(client, majority())
      const fiber = yield* Effect.forkChild(Effect.flip(call), { startImmediately: true })
      const [one, two, three] = client.asked()
      client.reply(one!, 1)
      client.fail(two!, "invalid_argument", { detail: "line one\r\nline two" })
      client.fail(three!, "resource_exhausted")
      client.pass(1_000)
      const failed = yield* Fiber.join(fiber)
      expect(failed).toBeInstanceOf(CallError)
      expect(failed).toMatchObject({
        _tag: "CallError",
        code: "deadline_exceeded",
        method: NAME,
        needed: 3,
        received: 1
      })
      expect(failed.outcomes).toHaveLength(5)
      expect(failed.message).toBe(
        `[deadline_exceeded] ${NAME}: timed out (received 1 of 3 required replies); ` +
          "the call may have taken effect or may still do so; " +
          "node 1 replied; " +
          "node 2 failed (invalid_argument: line one line two); " +
          "node 3 pending (resource_exhausted: rejected once; awaiting reply); " +
          "node 4 pending (awaiting reply); node 5 pending (unreachable: connection refused)"
      )
    })
  )

  it("lists at most 16 nodes in a CallError's message", () => {
    const outcomes = Array.from({ length: 20 }, (_, i) => ({
      node: i + 1,
      outcome: "failed" as const,
      ran: "no" as const,
      detail: "x".repeat(1_000)
    }))
    const more = {
      code: "unavailable",
      reason: "unavailable",
      method: NAME,
      needed: 1,
      received: 0
    } as const
    const { message } = new CallError({ ...more, outcomes })
    expect(message).toContain("node 16 failed")
    expect(message).not.toContain("node 17")
    expect(message).toMatch(/; and 4 more$/)
    expect(message.length).toBeLessThan(16 * 250)
    expect(new CallError({ ...more, outcomes: [] }).message).toContain("no node was called")
  })
})

describe("streamReplies", () => {
  it.effect("emits each reply as it arrives and ends when every node has replied or failed", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 4 })
      const seen: Array<Vote<number>> = []
      const stream = Stream.runForEach(streamReplies(client.port, makeSpec(client)), (vote) =>
        Effect.sync(() => seen.push(vote))
      )
      const fiber = yield* Effect.forkChild(stream, { startImmediately: true })
      const asked = client.asked()
      for (const [i, to] of [3, 1, 4].entries()) {
        client.reply(asked[to - 1]!, i)
        while (seen.length <= i) yield* Effect.yieldNow
      }
      client.fail(asked[1]!, "invalid_argument")
      yield* Fiber.join(fiber)
      expect(seen.map(({ from }) => from)).toEqual([3, 1, 4])
      expect(client.core.size()).toMatchObject({ ...EMPTY_SIZE, sessions: 4 })
    })
  )

  it.effect("emits the replies that arrived and then fails at the deadline", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const seen: Array<number> = []
      const stream = Stream.runForEach(
        streamReplies(client.port, makeSpec(client)),
        ({ message }) => Effect.sync(() => seen.push(message))
      )
      const fiber = yield* Effect.forkChild(Effect.flip(stream), { startImmediately: true })
      client.reply(client.asked()[1]!, 5)
      client.pass(1_000)
      const failed = yield* Fiber.join(fiber)
      expect(seen).toEqual([5])
      expect(failed).toMatchObject({ code: "deadline_exceeded", received: 1, needed: 3 })
    })
  )

  it.effect("fails if every node fails", () =>
    Effect.gen(function* () {
      const replies = (client: TestClient) =>
        Stream.runCollect(streamReplies(client.port, makeSpec(client)))
      const { code, outcomes } = yield* Effect.flip(run(replies, () => "invalid_argument"))
      expect(code).toBe("invalid_argument")
      expect(outcomes.map(({ outcome }) => outcome)).toEqual(["failed", "failed", "failed"])
    })
  )

  it.effect("cancels the call if the consumer stops early", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const stream = Stream.take(streamReplies(client.port, makeSpec(client)), 1)
      const fiber = yield* Effect.forkChild(Stream.runCollect(stream), { startImmediately: true })
      client.reply(client.asked()[2]!, 5)
      expect(yield* Fiber.join(fiber)).toEqual([{ from: 3, message: 5 }])
      expect(getRecipients(client.cancels())).toEqual([1, 2])
    })
  )

  it.effect("cancels the call if it is interrupted", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const stream = Stream.runDrain(streamReplies(client.port, makeSpec(client)))
      const fiber = yield* Effect.forkChild(stream, { startImmediately: true })
      client.asked()
      yield* Fiber.interrupt(fiber)
      expect(getRecipients(client.cancels())).toEqual([1, 2, 3])
      expect(client.core.size()).toMatchObject({ calls: 0, timers: 0 })
    })
  )

  it.effect("ends immediately if the call has no targets", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const spec = { ...makeSpec(client), body: () => undefined }
      expect(yield* Stream.runCollect(streamReplies(client.port, spec))).toEqual([])
    })
  )
})

/** Ports of the call tests in Gorums. The titles keep the original test names. */
describe("Gorums parity", () => {
  const ok = (count: number) => (node: number) => (node <= count ? node * 10 : "internal")
  const values = Stream.map(({ message }: Vote<number>) => message)
  const stream = (client: TestClient) => values(streamReplies(client.port, makeSpec(client)))
  const sum = (count: number): Policy<number, number> =>
    fold(
      0,
      (total, value) => total + value,
      (_, counted) => counted === count
    )

  it.effect.each<[string, Policy<number, unknown>, number, unknown]>([
    ["first() succeeds with one reply", first(), 1, 10],
    ["majority() succeeds with 2 of 3 replies", majority(), 2, [10, 20]],
    ["all() succeeds with 3 of 3 replies", all(), 3, [10, 20, 30]],
    ["threshold(2) succeeds with two replies", threshold(2), 2, [10, 20]],
    ["a custom policy sums all three replies", sum(3), 3, 60],
    ["a custom policy succeeds despite one error", sum(2), 2, 30]
  ])("%s", ([_, policy, count, answer]) =>
    Effect.gen(function* () {
      const received = yield* run((client) => makeCall(client, policy), ok(count))
      expect(Array.isArray(received) ? messages(received) : received).toEqual(answer)
    })
  )

  it.effect.each<[string, Policy<number, unknown>, number]>([
    ["first() fails if every node fails", first(), 0],
    ["majority() fails with 1 of 3 replies", majority(), 1],
    ["all() fails if one node fails", all(), 2],
    ["threshold(2) fails with one reply", threshold(2), 1],
    ["threshold(4) fails with only three nodes", threshold(4), 3]
  ])("%s", ([_, policy, count]) =>
    Effect.gen(function* () {
      const failed = yield* Effect.flip(run((client) => makeCall(client, policy), ok(count)))
      expect(["internal", "unavailable"]).toContain(failed.code)
    })
  )

  it.effect("Majority of 4 needs 3", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 4 })
      const call = makeCall(client, majority())
      const fiber = yield* Effect.forkChild(Effect.flip(call), { startImmediately: true })
      serve(client, (node) => (node <= 2 ? node : "internal"))
      expect(yield* Fiber.join(fiber)).toMatchObject({ needed: 3, received: 2 })
    })
  )

  it.effect("PartialFailures: k of 3 nodes down", () =>
    Effect.gen(function* () {
      const down = (count: number) => (node: number) => (node <= count ? undefined : node)
      for (const k of [0, 1, 2, 3]) {
        const of = (policy: Policy<number, unknown>) =>
          Effect.map(
            Effect.exit(run((client) => makeCall(client, policy), down(k))),
            Exit.isSuccess
          )
        expect([yield* of(first()), yield* of(majority()), yield* of(all())]).toEqual([
          k <= 2,
          k <= 1,
          k === 0
        ])
      }
    })
  )

  it.effect(
    "CollectAll has 3 entries; CollectN(2) stops early; IgnoreErrors skips the failed",
    () =>
      Effect.gen(function* () {
        const collect = (count: number, nodes: number) =>
          run((client) => Stream.runCollect(Stream.take(stream(client), count)), ok(nodes))
        expect(yield* collect(9, 3)).toEqual([10, 20, 30])
        expect(yield* collect(2, 3)).toEqual([10, 20])
        expect(yield* collect(9, 2)).toEqual([10, 20])
      })
  )

  it.effect("Filter keeps some of the replies", () =>
    Effect.gen(function* () {
      const kept = (client: TestClient) =>
        Stream.runCollect(Stream.filter(stream(client), (value) => value > 10))
      expect(yield* run(kept, ok(3))).toEqual([20, 30])
    })
  )

  it.effect("Correctable: the answer gets better with every reply", () =>
    Effect.gen(function* () {
      const best = (client: TestClient) =>
        Stream.runCollect(
          Stream.scan(
            stream(client),
            () => 0,
            (most, value) => Math.max(most, value)
          )
        )
      expect(yield* run(best, (node) => [30, 10, 40][node - 1])).toEqual([0, 30, 30, 40])
    })
  )

  it.effect("MapRequest: nil skips a node, which is no success", () =>
    Effect.gen(function* () {
      const body = (node: number) => (node === 1 ? undefined : bytes(node))
      const votes = yield* run((client) => makeCall(client, all(), { body }), ok(3))
      expect(messages(votes)).toEqual([20, 30])
      const none = run((client) => makeCall(client, first(), { body: () => undefined }), ok(3))
      expect((yield* Effect.flip(none)).received).toBe(0)
    })
  )

  it.effect("Matching: wrong replies do not count", () =>
    Effect.gen(function* () {
      const policy = matching((value: number) => value, { quorum: ({ quorum }) => quorum })
      const received = yield* run(
        (client) => makeCall(client, policy),
        (node) => (node === 2 ? 1 : 7)
      )
      expect(received).toBe(7)
    })
  )

  it.effect("unresponsive: handler never returns; 100 calls with 10 ms all end", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 1 })
      const call = Effect.flip(makeCall(client, first(), { timeoutMs: 10 }))
      for (let i = 0; i < 100; i++) {
        const fiber = yield* Effect.forkChild(call, { startImmediately: true })
        client.pass(10)
        expect((yield* Fiber.join(fiber)).code).toBe("deadline_exceeded")
      }
      expect(client.core.size()).toEqual({ ...EMPTY_SIZE, sessions: 1 })
    })
  )

  it.effect("1000 fire-and-forget multicasts leave 0 pending entries", () =>
    Effect.gen(function* () {
      const client = makeConnectedClient({ nodes: 3 })
      const call = makeCall<unknown>(client, first(), { call: "multicast" })
      for (let i = 0; i < 1_000; i++) yield* call
      expect(client.take()).toHaveLength(3_000)
      expect(client.core.size()).toEqual(EMPTY_SIZE)
    })
  )
})
