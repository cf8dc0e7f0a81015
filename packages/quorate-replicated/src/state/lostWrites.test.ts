import { inspect } from "node:util"
import { expect, it } from "vitest"
import { encodeState, packPages } from "../../../../src/state/stateCodec.ts"
import { FakeConsensus } from "../../test/support/fakeConsensus.ts"
import { replicated, snapshot, Table } from "../index.ts"
import { runQuery } from "../query.ts"
import { getVersions } from "../versions.ts"
import { freeze, runOnDraft } from "./draft.ts"
import { toReaderView } from "./readerView.ts"

/** `new Function` creates a function in sloppy mode. */
const run = (state: object, code: string) => new Function("s", "Table", code)(state, Table)

const service = replicated({
  name: "writes",
  state: () => ({
    table: new Table<object>().set("a", { items: [1], at: new Date(0) }),
    list: [{ n: 1 }],
    date: new Date(0),
    bytes: Uint8Array.of(1)
  }),
  commands: { run },
  queries: { run }
})

it.each([
  ["s.table.bob = {}", "state.table.bob is a property that the state cannot store: use set"],
  ["s.date.zone = 1", "state.date.zone is a property"],
  ["s.added = []; s.added.key = 1", "state.added.key is a property"],
  ["s.added = { [Symbol('a')]: 1 }", "state.added.Symbol(a) is a property"],
  ["s.table.count = 7", "state.table.count is a property"],
  ["s.added = new Table(); s.added.base = 1", "state.added.base is a property"],
  ["s.bytes.tag = 1", "invalid byte array index"],
  ["Object.defineProperty(s.list, 'key', { value: 1 })", "invalid array index"],
  ["s.bytes = Buffer.from('a')", "state.bytes is an instance of Buffer: convert it with new Uint8"],
  ["s.date = new (class Day extends Date {})()", "an instance of Day: convert it with new Date"],
  ["s.table.freeze().get('a').n = 1", "a draft that has been frozen"],
  ["s.added = new Table().set('a', new Set()).freeze().copy()", "an instance of Set"]
])("the command %s is rejected", async (code, message) => {
  await expect(new FakeConsensus(service).call(2, "run", code)).rejects.toThrow(message)
})

it.each([
  ["Object.getOwnPropertyDescriptor(s.list, 0).value.n = 2", 2],
  ["Object.defineProperty(s.list[0], 'n', { enumerable: true })", 1]
])("the command %s has its usual effect", async (code, expected) => {
  const group = new FakeConsensus(service)
  await group.call(2, "run", code)
  expect(await group.call(2, "run", "return s.list[0].n")).toBe(expected)
})

it("storing a copy of a table does not freeze the entries of the original", () => {
  const template = new Table<{ n: number }>().set("a", { n: 1 })
  runOnDraft({}, (draft) => void Object.assign(draft, { table: template.copy() }))
  expect(Object.isFrozen(template.get("a"))).toBe(false)
})

it.each([
  ["", "s.bytes"],
  ["s.list[0].key = s.bytes", "s.list[0].key"],
  ["s.list.push(s.bytes)", "s.list.at(-1)"],
  ["s.table.set('b', s.bytes)", "s.table.get('b')"],
  ["s.table.set('b', s.bytes)", "s.table.copy().freeze().get('b')"],
  ["s.table.get('a').items = [s.bytes]", "[...s.table.entries()][0][1].items[0]"],
  ["s.added = { 0: s.bytes }; for (let i = 1; i < 99; i++) s.added[i] = i", "s.added[0]"],
  ["s.list[1] = { 0: s.bytes }; for (let i = 1; i < 99; i++) s.list[1][i] = i", "s.list[1][0]"]
])("after the command `%s`, a reader cannot change %s", async (code, path) => {
  const group = new FakeConsensus(service)
  const touchSiblings = "s.list[0].n++; s.table.set('c', {}); if (s.added) s.added.more = 1"
  for (const command of [code, touchSiblings]) {
    await group.call(2, "run", command)
    const { instance } = group.replica(2)
    run(instance.state, `${path}[0] = 9`)
    expect(run(instance.state, `return ${path}`)).toStrictEqual(Uint8Array.of(1))
    expect(instance.state.list).toBe(instance.state.list)
  }
})

it("no copy of a table exposes the state's byte arrays, even after its command has ended", () => {
  const state = freeze({ table: new Table<Uint8Array>().set("a", Uint8Array.of(1)) })
  const copies = [snapshot(state.table).freeze()]
  runOnDraft(state, ({ table }) => void copies.push(table.copy(), snapshot(table).freeze()))
  for (const copy of copies) copy.get("a")![0] = 9
  expect(state.table.get("a")).toStrictEqual(Uint8Array.of(1))
  expect(() => structuredClone(state)).toThrow("a Table")
})

it("a reader can print, clone and compare a state that contains byte arrays", () => {
  const plain = { files: [{ data: Uint8Array.of(1) }] }
  const view = toReaderView(freeze(plain))
  expect(inspect(view, { depth: 9 })).toBe(inspect(plain, { depth: 9 }))
  expect(structuredClone(view)).toStrictEqual(plain)
  expect(view).toEqual(plain)
})

it.each([
  ["return { ...s.table.get('a') }", undefined],
  ["s.table.get('a').items.push(2)", expect.stringContaining("tried to change the state")],
  ["return new Array(200000).fill(0.5)", expect.stringContaining("read the data in smaller pages")]
])("the query %s fails only if it writes or returns too much", async (code, message) => {
  const group = new FakeConsensus(service)
  await group.call(2, "run", "")
  const request = { ...getVersions(service.program), name: "run", input: encodeState(code) }
  const { failure } = await runQuery(group.replica(2).instance, request)
  expect(failure?.message).toEqual(message)
})

it.each([1, 9_000])("reading a nested table of %i entries changes nothing", (size) => {
  const inner = new Table<object>()
  for (let i = 0; i < size; i++) inner.set(`${i}`, { items: [1], at: new Date(0) })
  const before = freeze({ outer: new Table<object>().set("a", { inner }), list: [inner] })
  packPages(before.list)
  const code = "s.outer.get('a').inner.get('0').items.length + s.list[0].get('0').at.getTime()"
  expect(runOnDraft(before, (draft) => run(draft, code)).state).toBe(before)
})

it.each(["s.x = view; s.x", "s.list.push(view); s.list[0]", "s.table.set('a', view).get('a')"])(
  "a command can modify a part of node.state that it has stored: %s",
  (code) => {
    const view = toReaderView(freeze({ bytes: Uint8Array.of(1) }))
    const command = new Function("s", "view", `${code}.bytes[0] = 9`)
    const { state } = runOnDraft(freeze({ list: [], table: new Table() }), (it) =>
      command(it, view)
    )
    expect(inspect(state, { depth: 9 })).toContain("[ 9 ]")
  }
)
