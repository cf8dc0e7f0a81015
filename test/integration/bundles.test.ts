/** Checks that callers cannot tell whether their writes have shared a bundle. */
import { Code, ConnectError, createClient, createRouterTransport } from "@connectrpc/connect"
import { Effect, Fiber, Layer } from "effect"
import { Interceptor, StateMachine, Table } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { describe, expect, it } from "vitest"
import { Ledger, Store } from "../../gen/pbft/v1/applications_pb.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const [BUGGY, REFUSED] = [13, 7]

/** A transfer adds its tokens to the total, and returns the new total. */
const makeLedger = (isFixed: boolean) =>
  StateMachine.make(Ledger, {
    initial: () => ({ total: 0, calls: new Table<0>() }),
    tentative: true,
    writes: {
      open: () => ({}),
      transfer: (state, { tokens }, { call }) => {
        state.total += tokens
        state.calls.set(call, 0)
        if (tokens === REFUSED) throw new ConnectError("refused", Code.FailedPrecondition)
        if (tokens === BUGGY && !isFixed) throw new TypeError("a bug")
        return { tokens: state.total }
      }
    },
    reads: {
      getTotal: ({ total }) => ({ tokens: total }),
      getBalance: ({ calls }) => ({ tokens: calls.size })
    }
  })

const CONCURRENT = { concurrency: "unbounded" } as const
const settle = <R>(call: Effect.Effect<object, { readonly code: unknown }, R>) =>
  Effect.match(call, {
    onSuccess: (response) => ("tokens" in response ? response.tokens : "ok"),
    onFailure: ({ code }) => (typeof code === "number" ? Code[code] : code)
  })

describe.each([
  { name: "Multi-Paxos", replicate: paxos, service: Paxos, options: {} },
  { name: "PBFT", replicate: pbft, service: Pbft, options: BYZANTINE },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos, options: BYZANTINE }
])("with $name", ({ replicate, service, options }) => {
  // The three services have different types, but the client needs only what they share.
  const consensus = service as typeof Pbft
  const ledger = StateMachine.client(Ledger, consensus, LONG_TIMEOUT)
  const add = (tokens: number, options?: StateMachine.CallOptions) =>
    settle(ledger.transfer({ tokens }, options))

  const setUp = async () => {
    const group = await SocketGroup.make({ durable: true, keys: true, clients: "any", ...options })
    const runtime = group.makeRuntime(Layer.provide(consensus.layer, group.client))
    const start = (isFixed = false) =>
      Promise.all(group.ids.map((id) => group.start(id, replicate(makeLedger(isFixed)))))
    const getEngines = () => Array.from(group.running.values(), (it) => it.runtime.node.engine)
    const countRequests = () => Math.max(...getEngines().map((it) => it.status.executed.commands))
    return { group, runtime, start, getEngines, countRequests }
  }

  it("each write keeps its order, result, error and key, also in a replay", async () => {
    const { group, runtime, start, getEngines, countRequests } = await setUp()
    await start()
    const keyed = add(4, { idempotencyKey: "k" })
    const unknown = settle(StateMachine.client(Store, consensus, LONG_TIMEOUT).put({}))
    const writes = [
      add(1),
      add(BUGGY),
      add(2),
      add(REFUSED),
      keyed,
      keyed,
      unknown,
      add(8),
      add(16)
    ]
    expect(await runtime.runPromise(Effect.all(writes, CONCURRENT))).toEqual([
      ...[1, "Internal", 3, "FailedPrecondition", 7, 7],
      ...["invalid_argument", 15, 31]
    ])
    expect(countRequests()).toBe(2)
    await eventually(() => getEngines().every((it) => it.isIdle && it.status.executed.commands > 1))
    for (const id of group.ids) await group.kill(id)
    await start(true)
    const reads = Effect.all([ledger.getTotal({}), ledger.getBalance({})].map(settle))
    expect(await runtime.runPromise(reads)).toEqual([31, 5])
  })

  it("a deadline or an interruption ends only its own write, which is never sent", async () => {
    const { runtime, start } = await setUp()
    const [interrupted, other] = [runtime.runFork(add(1)), runtime.runFork(add(2))]
    expect(await runtime.runPromise(add(4, { timeout: 50 }))).toBe("deadline_exceeded")
    await runtime.runPromise(Fiber.interrupt(interrupted))
    await start()
    expect(await runtime.runPromise(Fiber.join(other))).toBe(2)
  })

  it("a write that an interceptor has made invalid fails alone", async () => {
    const { runtime, start } = await setUp()
    await start()
    let calls = 0
    const corrupt = Interceptor.layer((call, next) =>
      next(++calls === 2 ? { ...call, request: { content: Uint8Array.of(255) } } : call)
    )
    const writes = Effect.provide(Effect.all([add(1), add(2), add(4)], CONCURRENT), corrupt)
    expect(await runtime.runPromise(writes)).toEqual([1, "invalid_argument", 5])
  })

  it("routes bundle the writes of standard clients, whose deadlines differ", async () => {
    const { runtime, start, countRequests } = await setUp()
    await start()
    const routes = await runtime.runPromise(StateMachine.routes(Ledger, consensus))
    const { transfer } = createClient(Ledger, createRouterTransport(routes))
    const amounts = Array.from({ length: 50 }, (_, at) => (at === 25 ? REFUSED : 1))
    const totals = await Promise.all(
      amounts.map((tokens, at) =>
        transfer({ tokens }, { timeoutMs: 59_900 + at }).then(({ tokens }) => tokens, String)
      )
    )
    expect(totals.splice(25, 1)).toEqual(["ConnectError: [failed_precondition] refused"])
    expect(new Set(totals)).toEqual(new Set(totals.map((_, at) => at + 1)))
    expect(countRequests()).toBeLessThan(5)
  })
})
