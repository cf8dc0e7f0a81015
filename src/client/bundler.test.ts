import { describe, expect, it } from "vitest"
import { concatBytes } from "../base/bytes.ts"
import { BUNDLE_OPERATIONS_MAX, LIMITS, type Limits } from "../base/limits.ts"
import { first } from "../quorum/Policy.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { Bundler } from "./bundler.ts"
import type { Bundling, CallResult, CallSpec } from "./callTypes.ts"

type Spec = CallSpec<unknown, unknown>
const makeSystem = (...members: ReadonlyArray<number>) =>
  ({ size: members.length, members }) as QuorumSystem
const SYSTEM = makeSystem(1, 2, 3)
const BUNDLING: Bundling = {
  key: "",
  replyBytes: 100,
  join: (requests) => concatBytes(...requests),
  split: (result, count) => Array.from({ length: count }, (_, at) => `${result} ${at}`)
}
const SPEC = { method: 1, call: "multiparty", targets: SYSTEM.members, timeoutMs: 1_000 } as const
const POLICY = first()
const FAILURE = { ok: false, code: "unavailable", needed: 1, received: 0, outcomes: [] } as const

/** A client whose calls are numbered from 1, and whose requests list those numbers. */
class Client {
  readonly sent: Array<{
    spec: Spec
    system: QuorumSystem
    body: Array<number>
    isCanceled: boolean
  }> = []
  readonly results = new Map<number, CallResult<unknown>>()
  readonly deferred: Array<{ task: () => void; isBusy: boolean }> = []
  failsAtOnce = false
  private readonly bundler: Bundler
  private last = 0

  constructor(limits?: Partial<Limits>) {
    this.bundler = new Bundler(
      { ...LIMITS, ...limits },
      {
        defer: (task, isBusy) => void this.deferred.push({ task, isBusy }),
        start: (spec, system) => {
          const request = {
            spec: spec as Spec,
            system,
            body: [...spec.body(1)!],
            isCanceled: false
          }
          this.sent.push(request)
          if (this.failsAtOnce) spec.done(FAILURE)
          return () => void (request.isCanceled = true)
        }
      }
    )
  }

  call(options?: Partial<Spec>, system = SYSTEM) {
    const number = ++this.last
    const body = () => Uint8Array.of(number)
    const done = (result: CallResult<unknown>) => void this.results.set(number, result)
    const spec = { ...SPEC, policy: POLICY, bundling: BUNDLING, decode: String, body, done }
    return this.bundler.start({ ...spec, ...options } as Spec, system)
  }

  /** Ends the current event, and returns all requests so far. */
  flush(): Array<Array<number>> {
    for (const { task } of this.deferred.splice(0)) task()
    return this.sent.map(({ body }) => body)
  }
}

it("sends a single call unchanged, without waiting for other events", () => {
  const client = new Client()
  client.call()
  expect(client.deferred).toMatchObject([{ isBusy: false }])
  expect(client.flush()).toEqual([[1]])
  client.sent[0]!.spec.done({ ok: true, value: "reply" })
  expect(client.results.get(1)).toEqual({ ok: true, value: "reply" })
})

it("never makes a call wait for an earlier one's reply", () => {
  const client = new Client()
  for (let count = 1; count <= 10; count++) {
    client.call()
    expect(client.flush()).toHaveLength(count)
  }
})

it("gives each call of a bundle its own result, or all of them the failure", () => {
  const client = new Client()
  for (const timeoutMs of [1, 1, 2, 2]) client.call({ timeoutMs })
  client.flush()
  client.sent[0]!.spec.done({ ok: true, value: "reply" })
  client.sent[1]!.spec.done(FAILURE)
  expect([...client.results.values()]).toEqual([
    { ok: true, value: "reply 0" },
    { ok: true, value: "reply 1" },
    FAILURE,
    FAILURE
  ])
})

it.each<[string, Partial<Spec>]>([
  ["timeout", { timeoutMs: 2_000 }],
  ["targets", { targets: [1, 2] }],
  ["metadata", { metadata: Uint8Array.of(1) }],
  ["hedging delay", { hedgeMs: 0 }],
  ["method", { method: 2 }],
  ["policy", { policy: { ...POLICY } }],
  ["key", { bundling: { ...BUNDLING, key: "new" } }],
  ["trace", { trace: Uint8Array.of(1) }],
  ["observer", { onReply: () => {} }],
  ["unbounded reply", { bundling: undefined }]
])("sends a call with its own %s alone, and in order", (_, options) => {
  const client = new Client()
  for (const it of [{}, {}, options, {}, {}]) client.call(it)
  expect(client.flush()).toEqual([[1, 2], [3], [4, 5]])
  expect(client.sent[1]!.spec).toMatchObject(options)
})

it("sends a call to chosen nodes at once, while they are certainly members", () => {
  const client = new Client()
  client.call({ targets: [1, 2] })
  expect(client.sent).toHaveLength(1)
})

it("reports an immediate failure only after I/O, and after the later bundles have left", () => {
  const client = new Client()
  client.failsAtOnce = true
  client.call()
  client.flush()
  expect([client.results.size, client.deferred]).toMatchObject([0, [{ isBusy: true }]])
  client.deferred[0]!.task()
  expect(client.results.get(1)).toBe(FAILURE)
})

it("lets a read pass without ending a bundle", () => {
  const client = new Client()
  for (const it of [{}, { call: "quorum" } as const, {}]) client.call(it)
  expect(client.flush()).toEqual([[2], [1, 3]])
})

it("starts a bundle in the membership that its targets come from", () => {
  const [client, next] = [new Client(), makeSystem(1, 2)]
  client.call()
  client.call({ targets: next.members }, next)
  client.flush()
  expect(client.sent.map(({ system }) => system)).toEqual([SYSTEM, next])
})

it.each<[string, Partial<Limits>, number, number]>([
  ["operations", {}, 100, BUNDLE_OPERATIONS_MAX],
  ["reply", {}, LIMITS.bodyBytesMax / 4, 4],
  ["request", { bodyBytesMax: 640 }, 1, 10]
])("fills a bundle up to the limit on its %s", (_, limits, replyBytes, count) => {
  const client = new Client(limits)
  for (let i = 0; i <= count; i++) client.call({ bundling: { ...BUNDLING, replyBytes } })
  expect(client.flush().map(({ length }) => length)).toEqual([count, 1])
})

it("counts every call toward the limit on pending calls", () => {
  const client = new Client({ callsOpenMax: 2 })
  const cancel = client.call()
  for (const _ of [2, 3]) client.call()
  cancel()
  client.call()
  expect(client.flush()).toEqual([[2, 4]])
  expect([...client.results]).toMatchObject([[3, { code: "resource_exhausted" }]])
})

describe("canceling a call", () => {
  it("removes it from a bundle that has not left", () => {
    const client = new Client()
    client.call()()
    expect(client.flush()).toEqual([])
  })

  it("ends only its caller's wait, until no caller is left", () => {
    const client = new Client()
    const [cancel] = [client.call(), client.call(), client.call()] as const
    client.flush()
    cancel()
    expect(client.sent[0]!.isCanceled).toBe(false)
    client.sent[0]!.spec.done({ ok: true, value: "reply" })
    expect([...client.results.keys()]).toEqual([2, 3])
    const cancels = [client.call(), client.call()]
    client.flush()
    for (const it of cancels) it()
    expect(client.sent[1]!.isCanceled).toBe(true)
  })
})
