import { describe, expect, it } from "vitest"
import { Table } from "../../../../src/state/Table.ts"
import { FakeConsensus } from "../../test/support/fakeConsensus.ts"
import { replicated } from "../index.ts"
import { freeze } from "./draft.ts"
import { findShapeMismatches, formatMismatches } from "./shape.ts"

describe("findShapeMismatches", () => {
  it.each<[string, unknown, unknown]>([
    ["state.total is missing", { n: 0, total: 0 }, { n: 1 }],
    ["state.winner is missing", { winner: null }, {}],
    ["state.constructor is missing", { constructor: 0 }, {}],
    ["state.shop.tags is missing", { shop: { limit: 5, tags: [] } }, { shop: { limit: 7 } }],
    ["state.jobs is an array instead of a Table", { jobs: new Table() }, { jobs: [] }],
    ["state.jobs is an object instead of a Table", { jobs: new Table() }, { jobs: { a: 1 } }],
    ["state.a.price is a number instead of an object", { a: { price: {} } }, { a: { price: 5 } }],
    ["state.sum is a number instead of a bigint", { sum: 0n }, { sum: 5 }],
    ["state.key is a string instead of a byte array", { key: new Uint8Array() }, { key: "" }],
    ["state.at is a number instead of a Date", { at: new Date(0) }, { at: 5 }],
    ["state is an array instead of an object", {}, []]
  ])("reports that %s", (mismatch, initial, state) => {
    expect(findShapeMismatches(initial, freeze(state))).toEqual([mismatch])
  })

  it.each<[string, unknown, unknown]>([
    ["an optional field that is absent", { lock: undefined }, {}],
    ["an optional field that is present", {}, { lock: "ann" }],
    ["a nullable field that has been set", { winner: null }, { winner: { name: "ann" } }],
    ["a nullable field that has been cleared", { a: { b: 1 }, c: [] }, { a: null, c: undefined }],
    ["a map that has lost an initial key", { stock: { tea: 3, jam: 2 } }, { stock: { egg: 1 } }],
    ["a map with null values", { seats: { A1: null, A2: "ann" } }, { seats: {} }],
    ["a union of primitives", { limit: "none" }, { limit: 5 }],
    ["a union's other variant", { game: { is: "open", bids: [] } }, { game: { is: "over" } }],
    ["an array with other items", { log: [{ a: 1 }] }, { log: ["text"] }]
  ])("accepts %s", (_, initial, state) => {
    expect(findShapeMismatches(initial, freeze(state))).toEqual([])
  })
})

it("formatMismatches shortens a long list", () => {
  expect(formatMismatches([..."abcdefg"])).toBe("a, b, c, d, e and 2 more")
})

describe("finalizing an upgrade", () => {
  type Shop = { n: number; banner?: string; total?: number }
  const previous = replicated({
    name: "shop",
    state: (): Shop => ({ n: 0, banner: "new" }),
    commands: { hide: (state) => delete state.banner }
  })
  const deploy = async (migrate: (old: Shop) => Shop) => {
    const state = (): Shop => ({ n: 0, banner: "new", total: 0 })
    const next = replicated({ name: "shop", version: 2, previous, migrate, state, commands: {} })
    const group = new FakeConsensus<Shop>(previous)
    await group.call(2, "hide", undefined)
    for (const id of [1, 2, 3]) group.restart(id, next)
    return group
  }

  it("fails and keeps the old version if the migration omits a field", async () => {
    const group = await deploy((old) => old)
    await expect(group.finalizeAt(2)).rejects.toThrow("version 2: state.total is missing; return")
    expect(group.replica(3).instance.version).toBe(1)
  })

  it("accepts the absence of a field that a command has deleted", async () => {
    const group = await deploy((old) => ({ ...old, total: 0 }))
    expect(await group.finalizeAt(2)).toBe(2)
  })
})
