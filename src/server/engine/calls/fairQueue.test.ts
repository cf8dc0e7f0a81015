import { describe, expect, it } from "vitest"
import { Prng } from "../../../base/prng.ts"
import type { CallState } from "../handlers/method.ts"
import { type CallCursor, extendCursor } from "./fairQueue.ts"
import { PendingCalls } from "./pendingCalls.ts"

const BODY = new Uint8Array(1_000_000)
const LARGE = BODY.length

const add = (calls: PendingCalls, client: string, bytes: number, more = {}): CallState => {
  const id = { session: { key: client }, index: calls.newest, operations: 1, ...more }
  const call = { ...id, client, body: BODY.subarray(0, bytes), number: 0, holders: 0 } as CallState
  calls.add(call)
  return call
}
const list = (calls: PendingCalls, after: CallCursor = 0) => [
  ...calls.after(after, (call, bounds, newest) => ({
    call,
    cursor: extendCursor(bounds, { tag: call.tag, number: call.number, newest })
  }))
]
const listClients = (calls: PendingCalls, after?: CallCursor): string =>
  list(calls, after)
    .map(({ call }) => call.client)
    .join("")

describe("the order of pending calls", () => {
  it("gives each client the same number of bytes", () => {
    const calls = new PendingCalls()
    for (let i = 0; i < 3; i++) add(calls, "a", 20_000)
    for (let i = 0; i < 4; i++) add(calls, "b", 9_000)
    expect(listClients(calls)).toBe("bbabbaa")
  })

  it("gives a client that bundles no more operations than one that does not", () => {
    const calls = new PendingCalls()
    for (let i = 0; i < 2; i++) add(calls, "B", 4 * 50, { operations: 4 })
    for (let i = 0; i < 8; i++) add(calls, "a", 50)
    expect(listClients(calls)).toBe("aaaBaaaaBa")
  })

  it("charges a bundle for at most the one batch that it occupies", () => {
    const calls = new PendingCalls({ bytes: 262_144, countMax: 2 })
    for (let i = 0; i < 4; i++) add(calls, "a", 10)
    add(calls, "B", 640, { operations: 64 })
    expect(listClients(calls)).toBe("aaBaa")
  })

  it("lets a small call overtake large calls, also behind a cursor", () => {
    const calls = new PendingCalls()
    for (const client of "abab") add(calls, client, LARGE)
    const { cursor } = list(calls)[0]!
    add(calls, "s", 10)
    expect(listClients(calls, cursor)).toBe("sbab")
    expect(listClients(calls, list(calls, cursor)[0]!.cursor)).toBe("bab")
  })

  it("moves a relayed call ahead of its client's backlog, and past every cursor", () => {
    const calls = new PendingCalls()
    const [, second, relayed] = [LARGE, 10, 10].map((bytes) => add(calls, "a", bytes))
    const { cursor } = list(calls)[0]!
    calls.expedite(relayed!, 2)
    expect(list(calls, cursor).map(({ call }) => call)).toEqual([relayed, second])
    calls.delete(relayed!, true)
    expect(listClients(calls)).toBe("aa")
  })

  // A batch may hold a single call, so no backlog is too small to delay a relayed call.
  it.each([2, 16, 200])("moves a relayed call ahead of %i small calls", (backlog) => {
    const calls = new PendingCalls()
    for (let i = 0; i < backlog; i++) add(calls, "a", 10)
    const relayed = add(calls, "a", 10)
    calls.expedite(relayed, 2)
    expect(list(calls)[1]!.call).toBe(relayed)
  })

  it("does not delay a member's relayed call for a large one that has been answered", () => {
    const calls = new PendingCalls()
    const large = add(calls, "a", LARGE)
    add(calls, "b", 10)
    calls.expedite(large, 2)
    calls.delete(large, true)
    for (let i = 0; i < 200; i++) add(calls, "a", 10)
    const relayed = add(calls, "a", 10)
    calls.expedite(relayed, 2)
    expect(list(calls).findIndex(({ call }) => call === relayed)).toBeLessThan(3)
  })

  it("keeps each client's order while members relay its calls in that order", () => {
    for (let seed = 0; seed < 1_000; seed++) {
      const random = new Prng(seed)
      const calls = new PendingCalls()
      const added: Array<CallState> = []
      const proposed = new Set<CallState>()
      let cursor: CallCursor = 0
      const listPending = (client: string) =>
        added.filter((call) => call.client === client && call.number > 0)
      const propose = (): void => {
        const [next] = list(calls, cursor)
        if (next === undefined) return
        cursor = next.cursor
        if (proposed.has(next.call)) return
        expect(listPending(next.call.client).find((call) => !proposed.has(call))).toBe(next.call)
        proposed.add(next.call)
      }
      const relay = (): void => {
        const [rank, count] = [random.below(3), 1 + random.below(4)]
        for (const call of listPending(random.pick(["a", "b"])).slice(0, count))
          calls.expedite(call, rank)
      }
      const arrive = () => added.push(add(calls, random.pick(["a", "b"]), random.pick([10, 3_000])))
      const commit = (): void => {
        const call = proposed.values().find(({ number }) => number > 0)
        if (call !== undefined) calls.delete(call, true)
      }
      for (let step = 0; step < 40; step++) random.pick([arrive, arrive, propose, commit, relay])()
    }
  })

  it("alternates between a stream of small calls and a backlog of large ones", () => {
    const calls = new PendingCalls()
    for (const client of "abab") add(calls, client, LARGE)
    let served = ""
    for (let i = 0; i < 8; i++) {
      add(calls, "s", 10)
      const { call } = list(calls)[0]!
      served += call.client
      calls.delete(call, true)
    }
    expect(served).toBe("sasbsasb")
  })

  it("puts the oldest call first once a later call has been dropped", () => {
    const calls = new PendingCalls()
    add(calls, "a", LARGE)
    const dropped = add(calls, "s", 10)
    add(calls, "s", 10)
    calls.delete(dropped)
    expect(listClients(calls)).toBe("as")
  })

  it("charges a relayed call to the key that signed it, whatever its session", () => {
    const calls = new PendingCalls()
    const proof = { clientKey: Uint8Array.of(0xaa) }
    const added = ["x", "y"].map((key) => add(calls, "", LARGE, { session: { key }, proof }))
    added.push(add(calls, "aa", 10), add(calls, "b", LARGE))
    expect(list(calls).map(({ call }) => added.indexOf(call))).toEqual([0, 3, 1, 2])
  })

  it("gives a new client no credit for the time in which it was idle", () => {
    const calls = new PendingCalls()
    const backlog = Array.from({ length: 100 }, () => add(calls, "a", LARGE))
    for (const call of backlog.slice(0, 97)) calls.delete(call, true)
    for (let i = 0; i < 3; i++) add(calls, "b", LARGE)
    expect(listClients(calls)).toBe("ababab")
  })

  it("does not put a new call behind a backlog that a faulty leader has neglected", () => {
    const calls = new PendingCalls()
    for (let i = 0; i < 4; i++) add(calls, "a", LARGE)
    for (let i = 0; i < 20; i++) calls.delete(add(calls, "b", LARGE), true)
    add(calls, "s", 10)
    expect(listClients(calls)).toBe("asaaa")
  })

  it("hands out every call exactly once, in each client's order", () => {
    for (let seed = 1; seed <= 20; seed++) {
      const random = new Prng(seed)
      const calls = new PendingCalls()
      const waiting = new Set<CallState>()
      let cursor: CallCursor = 0
      for (let step = 0; step < 200; step++) {
        if (random.chance(600))
          waiting.add(add(calls, random.pick([..."abcd"]), random.pick([0, 500, 40_000, LARGE])))
        const next = list(calls, cursor)
        expect(next.map(({ call }) => call.number).sort((a, b) => a - b)).toEqual(
          [...waiting].map(({ number }) => number)
        )
        for (const taken of next.slice(0, random.below(2) * random.below(3))) {
          expect([...waiting].find(({ client }) => client === taken.call.client)).toBe(taken.call)
          waiting.delete(taken.call)
          cursor = taken.cursor
        }
        if (calls.count === 0 || random.chance(600)) continue
        const ended = random.pick([...calls.all()])
        calls.delete(ended, !waiting.delete(ended))
      }
    }
  })
})
