import { Code, createClient, createConnectRouter, createRouterTransport } from "@connectrpc/connect"
import { createFetchHandler } from "@connectrpc/connect/protocol"
import { describe, expect, it } from "@effect/vitest"
import { Deferred, Effect, Fiber } from "effect"
import { TestClock } from "effect/testing"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { Ledger, Store, ValueSchema } from "../../../gen/pbft/v1/applications_pb.ts"
import { InvocationSchema } from "../../../gen/quorate/v1/invocation_pb.ts"
import { getCodec } from "../codec.ts"
import { HandlerError } from "../HandlerError.ts"
import { client, routes } from "./client.ts"
import { encodeOutcome } from "./encoding.ts"

const store = client(Store, Paxos)
const CRASH = { nodes: 3, faults: "crash" } as const
const toResult = (value: string, isDue = false) => ({
  content: encodeOutcome({ response: getCodec(ValueSchema).encode({ value }), isDue })
})
const ordered = () => toResult("ordered")

describe("a read", () => {
  it.effect.each([
    { replicas: "agree", read: () => toResult("local"), expected: "local" },
    { replicas: "differ", read: (_: object, node: number) => toResult(`${node}`) },
    { replicas: "see an overdue entry", read: () => toResult("local", true) },
    { replicas: "fail", read: () => new HandlerError({ code: "unavailable", detail: "" }) }
  ])("is ordered only if necessary, when the replicas $replicas", ({ read, expected }) =>
    Effect.gen(function* () {
      expect((yield* store.get({})).value).toBe(expected ?? "ordered")
    }).pipe(Effect.provide(Paxos.mock({ read, submit: ordered }, CRASH)))
  )

  it.effect("that may be stale asks again if Byzantine replicas all differ", () => {
    let replies = 0
    const read = () => toResult(++replies <= 4 ? `${replies}` : "agreed")
    return Effect.gen(function* () {
      expect((yield* store.get({}, { stale: true })).value).toBe("agreed")
    }).pipe(Effect.provide(Paxos.mock({ read })))
  })

  it.effect("that never has a response fails at its deadline", () => {
    const pending = { content: encodeOutcome({ isPending: true }) }
    const mock = Paxos.mock({ read: () => undefined, submit: () => pending }, CRASH)
    return Effect.gen(function* () {
      const fiber = yield* Effect.forkChild(Effect.flip(store.get({}, { timeout: "3 seconds" })))
      yield* TestClock.adjust("3 seconds")
      expect(yield* Fiber.join(fiber)).toMatchObject({
        code: "deadline_exceeded",
        method: "pbft.v1.Store/Get",
        tookEffect: "no"
      })
    }).pipe(Effect.provide(mock))
  })
})

it.effect("a request that cannot be encoded fails with invalid_argument", () =>
  Effect.gen(function* () {
    const error = yield* Effect.flip(client(Ledger, Paxos).transfer({ tokens: -1 }))
    expect(error).toMatchObject({ code: "invalid_argument", tookEffect: "no" })
  }).pipe(Effect.provide(Paxos.mock({}, CRASH)))
)

describe("routes", () => {
  const connect = Effect.map(routes(Store, Paxos), (it) =>
    createClient(Store, createRouterTransport(it))
  )

  it.effect("pass on the idempotency key, and mark the call as relayed", () => {
    const calls: Array<object> = []
    const submit = ({ content }: { readonly content: Uint8Array }) => {
      calls.push(getCodec(InvocationSchema).decode(content))
      return { content: encodeOutcome({}) }
    }
    return Effect.gen(function* () {
      const { put } = yield* connect
      const options = { headers: { "Idempotency-Key": "k" }, timeoutMs: 86_400_000 }
      yield* Effect.promise(() => put({}, options))
      expect(calls[0]).toMatchObject({ idempotencyKey: "k", isRelayed: true })
    }).pipe(Effect.provide(Paxos.mock({ submit }, CRASH)))
  })

  const post = Effect.fnUntraced(function* (name: string, headers: object) {
    const router = createConnectRouter()
    ;(yield* routes(Store, Paxos))(router)
    const serve = createFetchHandler(router.handlers.find((it) => it.method.name === name)!)
    const init = { method: "POST", headers: { "content-type": "application/json", ...headers } }
    return yield* Effect.promise(() => serve(new Request("http://a", { ...init, body: "{}" })))
  })

  it.live.each([
    { name: "Get", tookEffect: "no" },
    { name: "Put", tookEffect: "maybe" }
  ])("report the deadline of $name, and whether it took effect", ({ name, tookEffect }) =>
    Effect.gen(function* () {
      const { status, headers } = yield* post(name, { "connect-timeout-ms": "20" })
      expect([status, headers.get("quorate-code"), headers.get("quorate-took-effect")]).toEqual([
        504,
        "deadline_exceeded",
        tookEffect
      ])
    }).pipe(Effect.provide(Paxos.mock({ read: () => undefined, submit: () => undefined }, CRASH)))
  )

  it.effect("explain the timeout of a call that only some replicas have rejected", () => {
    const rejection = new HandlerError({ code: "invalid_argument", detail: "unknown field" })
    const received = Deferred.makeUnsafe<void>()
    const submit = (_: object, node: number) => {
      Deferred.doneUnsafe(received, Effect.void)
      return node === 1 ? rejection : undefined
    }
    return Effect.gen(function* () {
      const fiber = yield* Effect.forkChild(post("Put", {}))
      yield* Deferred.await(received)
      yield* TestClock.adjust("5 seconds")
      const response = yield* Fiber.join(fiber)
      expect(response.headers.get("quorate-took-effect")).toBe("maybe")
      expect(yield* Effect.promise(() => response.json())).toEqual({
        code: "deadline_exceeded",
        message: expect.stringMatching(/^some replicas rejected the call as invalid/)
      })
    }).pipe(Effect.provide(Paxos.mock({ submit }, CRASH)))
  })

  it.effect("report a failure of the group by its code, without naming the nodes", () => {
    const submit = () => new HandlerError({ code: "resource_exhausted", detail: "busy" })
    return Effect.gen(function* () {
      const { put } = yield* connect
      const error = yield* Effect.promise(() => put({}).catch((it: unknown) => it))
      expect(error).toMatchObject({ code: Code.ResourceExhausted, rawMessage: "busy" })
    }).pipe(Effect.provide(Paxos.mock({ submit }, CRASH)))
  })
})
