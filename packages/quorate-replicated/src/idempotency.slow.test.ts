import { describe, expect, it } from "vitest"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { awaitStatus, FakeConsensus } from "../test/support/fakeConsensus.ts"
import { makeKeyedCallId } from "./idempotency.ts"
import { RejectedError, replicated, Table } from "./index.ts"

const TTL_MS = 60_000
const serviceWith = (idempotencyKeyTtlMs: number) =>
  replicated({
    name: "bank",
    idempotencyKeyTtlMs,
    state: () => ({ paid: 0 }),
    commands: {
      pay: (state, amount: number) => {
        if (amount < 0) throw new RejectedError("negative amount")
        return (state.paid += amount)
      },
      refund: (state, amount: number) => {
        if (amount > state.paid) throw new RejectedError("nothing to refund", 402)
        if (amount === state.paid) throw new TypeError("a bug")
        return (state.paid -= amount)
      },
      report: (_, bytes: number) => "x".repeat(bytes)
    }
  })
const bank = serviceWith(TTL_MS)
type Group = FakeConsensus<{ paid: number }>

/** Pushes every earlier command out of the history, which holds 32 MiB. */
const overflowHistory = async (group: Group): Promise<void> => {
  for (let i = 0; i < 35; i++) await group.call(1, "report", 990_000)
}
/** Three of these results exceed the store's capacity, which is half of 1 MiB. */
const reportWithKey = (group: Group, idempotencyKey: string) =>
  awaitStatus(group.call(2, "report", 200_000, { idempotencyKey }))

it.each([0, 1.5, 604_800_001])("replicated() rejects an idempotencyKeyTtlMs of %s", (ttlMs) => {
  expect(() => serviceWith(ttlMs)).toThrow(/invalid idempotencyKeyTtlMs/)
})

describe("idempotency keys", () => {
  it("ignores the order of fields in an input, even inside a table", () => {
    const toCallId = (row: object) =>
      makeKeyedCallId("add", "key", encodeState({ ...row, rows: new Table().set("a", [row]) }))
    expect(toCallId({ x: 1, y: 2 })).toBe(toCallId({ y: 2, x: 1 }))
    expect(toCallId({ x: 1, y: 2 })).not.toBe(toCallId({ x: 2, y: 1 }))
  })

  it("rejects an empty, null, oversized or malformed key", async () => {
    const group = new FakeConsensus(bank)
    for (const idempotencyKey of ["", null as never, "k".repeat(256), "\ud800"])
      expect(await awaitStatus(group.call(1, "pay", 1, { idempotencyKey }))).toBe(400)
    expect(await group.call(1, "pay", 1, { idempotencyKey: "k".repeat(255) })).toBe(1)
  })

  it("rejects a key that is reused with a different input, at every replica", async () => {
    const group = new FakeConsensus(bank)
    await group.call(2, "pay", 1, { idempotencyKey: "a" })
    for (const id of [1, 2, 3]) {
      expect(await awaitStatus(group.call(id, "pay", 2, { idempotencyKey: "a" }))).toBe(422)
      expect(await group.call(id, "pay", 1, { idempotencyKey: "a" })).toBe(1)
    }
    expect(group.replica(3).instance.state).toEqual({ paid: 1 })
  })

  it.each([
    ["rejection", 0, /nothing to refund/],
    ["exception", 5, /internal error/]
  ])("keeps a command's %s, even if the command would succeed now", async (_, paid, message) => {
    const group = new FakeConsensus(bank)
    await group.call(1, "pay", paid)
    const refund = () => group.call(2, "refund", 5, { idempotencyKey: "a" })
    await expect(refund()).rejects.toThrow(message)
    const delayed = group.lastOrder!
    await group.call(1, "pay", 100)
    await overflowHistory(group)
    group.leader = 3
    await group.resend(delayed)
    await expect(refund()).rejects.toThrow(message)
    expect(group.replica(3).instance.state).toEqual({ paid: paid + 100 })
  })

  it("executes only one of several concurrent calls with the same key", async () => {
    const group = new FakeConsensus(bank)
    await group.call(1, "pay", 0)
    const calls = [5, 7, 5].map((amount) =>
      awaitStatus(group.call(2, "pay", amount, { idempotencyKey: "a" }))
    )
    expect(await Promise.all(calls)).toEqual(["ok", 422, "ok"])
    expect(group.replica(1).instance.state).toEqual({ paid: 5 })
  })

  it("keeps a key after history overflow, failover, restart and recovery", async () => {
    const group = new FakeConsensus(bank)
    await group.call(2, "pay", 1, { idempotencyKey: "a" })
    await overflowHistory(group)
    const recover = () => group.recover(group.snapshot(), "0a")
    for (const fault of [() => (group.leader = 3), () => group.restart(2), recover]) {
      fault()
      expect(await group.call(2, "pay", 1, { idempotencyKey: "a" })).toBe(1)
      expect(await awaitStatus(group.call(2, "pay", 2, { idempotencyKey: "a" }))).toBe(422)
    }
    expect(group.replica(1).instance.state).toEqual({ paid: 1 })
  })

  it("expires a key at the same time at replicas that are configured differently", async () => {
    const group = new FakeConsensus(bank)
    group.restart(1, serviceWith(1))
    await group.call(2, "pay", 1, { idempotencyKey: "a" })
    group.timeMs += TTL_MS - 1
    await group.call(1, "pay", 0)
    expect(await awaitStatus(group.call(1, "pay", 2, { idempotencyKey: "a" }))).toBe(422)
    group.timeMs += 1
    expect(await group.call(1, "pay", 2, { idempotencyKey: "a" })).toBe(3)
    const [first, second] = [1, 2].map((id) => [...group.replica(id).machine.keys.entries()])
    expect(first).toEqual(second)
  })

  it("refuses new keys while the store is full, and admits them after others expire", async () => {
    const group = new FakeConsensus(bank)
    const keys = ["a", "b", "c", "d"]
    const statuses = await Promise.all(keys.map((once) => reportWithKey(group, once)))
    expect(statuses).toEqual(["ok", "ok", "ok", 504])
    expect(await reportWithKey(group, "a")).toBe("ok")
    expect(await group.call(2, "pay", 1)).toBe(1)
    expect(await reportWithKey(group, "d")).toBe(504)
    group.timeMs += TTL_MS
    expect(await reportWithKey(group, "d")).toBe("ok")
  })

  it("frees expired keys as later commands are applied", async () => {
    const group = new FakeConsensus(bank)
    for (const once of ["a", "b"]) await reportWithKey(group, once)
    group.timeMs += TTL_MS
    for (let i = 0; i < 2; i++) await group.call(1, "pay", 1)
    const { keys, keyExpiries, keyBytes } = group.replica(3).machine
    expect([keys.size, keyExpiries.size, keyBytes]).toEqual([0, 0, 0])
  })

  it("does not execute a duplicate of a call without a key after history overflow", async () => {
    const group = new FakeConsensus(bank)
    await group.call(2, "pay", 1)
    const order = group.lastOrder!
    expect(await group.resend(order)).toMatchObject({ kind: "executed" })
    await overflowHistory(group)
    expect(await group.resend(order)).toEqual({ kind: "expired" })
    expect(group.replica(1).instance.state).toEqual({ paid: 1 })
  })
})
