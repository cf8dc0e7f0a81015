import { describe, expect, it, vi } from "vitest"
import { Table } from "../../../../src/state/Table.ts"
import { FakeConsensus } from "../../test/support/fakeConsensus.ts"
import { replicated } from "../index.ts"
import { freeze } from "./draft.ts"
import { describeMismatches } from "./shape.ts"

const compare = (initial: unknown, state: unknown, dynamic?: Array<string>) =>
  describeMismatches({ initial: () => initial, dynamic }, freeze(state))

describe("describeMismatches", () => {
  it.each<[string, unknown, unknown]>([
    ["state.total is missing", { n: 0, total: 0 }, { n: 1 }],
    ["state.total is missing", { total: 0 }, { total: undefined }],
    ["state.winner is missing", { winner: null }, {}],
    ["state.constructor is missing", { constructor: 0 }, {}],
    ["state.a.b.y is missing", { a: { b: { x: 0, y: 0 } } }, { a: { b: { x: 1 } } }],
    ["state.a.n is missing", { a: { is: "open", n: 0 } }, { a: { is: "over" } }],
    ["state.jobs is an array instead of a Table", { jobs: new Table() }, { jobs: [] }],
    ["state.jobs is an object instead of a Table", { jobs: new Table() }, { jobs: { a: 1 } }],
    ["state.a.price is a number instead of an object", { a: { price: {} } }, { a: { price: 5 } }],
    ["state.sum is a number instead of a bigint", { sum: 0n }, { sum: 5 }],
    ["state.sum is a string instead of a number", { sum: 0 }, { sum: "5" }],
    ["state.key is a string instead of a byte array", { key: new Uint8Array() }, { key: "" }],
    ["state.at is a number instead of a Date", { at: new Date(0) }, { at: 5 }],
    ["state is an array instead of an object", {}, []]
  ])("reports that %s", (mismatch, initial, state) => {
    expect(compare(initial, state)).toBe(mismatch)
  })

  it.each<[string, unknown, unknown]>([
    ["an optional field that is absent", { lock: undefined }, {}],
    ["an optional field that is present", {}, { lock: "ann" }],
    ["a nullable field that has been set", { winner: null }, { winner: { name: "ann" } }],
    ["a nullable field that has been cleared", { a: { b: 1 } }, { a: null }],
    ["an array with other items", { log: [{ a: 1 }] }, { log: ["text"] }]
  ])("accepts %s", (_, initial, state) => {
    expect(compare(initial, state)).toBeUndefined()
  })

  it.each<[string, unknown, unknown]>([
    ["map", { tea: 3, jam: 2 }, { egg: 1 }],
    ["union of primitives", "none", 5],
    ["union of objects", { is: "open", bids: [] }, { is: "over" }],
    ["optional field", 1, undefined]
  ])("accepts a changed %s only if it is dynamic", (_, before, after) => {
    const states = [{ shop: { part: before } }, { shop: { part: after } }] as const
    expect(compare(...states)).toMatch(/^state.shop.part/)
    expect(compare(...states, ["shop.part?"])).toBeUndefined()
  })

  it("lets only the keys of a dynamic field differ, unless it is optional", () => {
    const check = (state: object) => compare({ stock: { apples: 1 } }, state, ["stock"])
    expect([{ stock: {} }, {}, { stock: 5 }].map(check)).toEqual([
      undefined,
      "state.stock is missing",
      "state.stock is a number instead of an object"
    ])
  })

  it("shortens a long list", () => {
    const initial = Object.fromEntries([..."abcdefg"].map((key) => [key, 0]))
    expect(compare(initial, {})).toMatch(/state.e is missing and 2 more$/)
  })
})

describe("a group", () => {
  type Shop = { n: number; banner?: string; total?: number }
  const previous = replicated({
    name: "shop",
    state: (): Shop => ({ n: 0, banner: "new" }),
    commands: { hide: (state) => delete state.banner }
  })
  const changed = {
    name: "shop",
    state: (): Shop => ({ n: 0, banner: "new", total: 0 }),
    commands: { hide: (state: Shop) => delete state.banner }
  }
  const deploy = async (migrate: (old: Shop) => Shop, dynamic: Array<"banner?"> = []) => {
    const next = replicated({ ...changed, version: 2, previous, migrate, dynamic })
    const group = new FakeConsensus<Shop>(previous)
    await group.call(2, "hide", undefined)
    for (const id of [1, 2, 3]) group.restart(id, next)
    return group
  }

  it("keeps the old version if the migration omits a field", async () => {
    const group = await deploy((old) => ({ ...old, total: 0 }))
    await expect(group.finalizeAt(2)).rejects.toThrow("version 2: state.banner is missing; return")
    expect(group.replica(3).instance.version).toBe(1)
    expect(await group.call(2, "hide", undefined)).toBe(true)
  })

  it("accepts a migration that omits a dynamic field", async () => {
    const group = await deploy((old) => ({ ...old, total: 0 }), ["banner?"])
    expect(await group.finalizeAt(2)).toBe(2)
  })

  it("executes no command at a leader whose shape has changed without a version", async () => {
    const group = new FakeConsensus<Shop>(previous)
    await group.call(2, "hide", undefined)
    group.restart(1, replicated(changed))
    const order = { ...group.lastOrder!, call: "another" }
    const halt = vi.spyOn(group.replica(1).instance, "checkProgram")
    await expect(group.resend(order)).rejects.toThrow("state.total is missing")
    expect(halt).toHaveBeenCalled()
  })
})
