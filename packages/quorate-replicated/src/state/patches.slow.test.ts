import fc from "fast-check"
import { describe, expect, it, vi } from "vitest"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { Table } from "../../../../src/state/Table.ts"
import { freeze, getChangedKeys, runOnDraft } from "./draft.ts"
import { applyPatches, diffStates } from "./patches.ts"
import { InvalidStateError } from "./validState.ts"

const KEYS = ["a", "b", "constructor", "__proto__", "toString"]
const key = fc.constantFrom(...KEYS)
const leaf = fc.oneof(
  fc.integer(),
  fc.string(),
  fc.constant(null),
  fc.date(),
  fc.uint8Array({ maxLength: 3 })
)
const value = fc.letrec((tie) => ({
  any: fc.oneof({ maxDepth: 3 }, leaf, tie("object"), tie("list"), tie("table")),
  object: fc.dictionary(key, tie("any"), { noNullPrototype: false }),
  list: fc.array(tie("any"), { maxLength: 4 }),
  table: fc
    .array(fc.tuple(key, tie("any")), { maxLength: 4 })
    .map((all) => all.reduce((table, [at, item]) => table.set(at, item), new Table<unknown>()))
}))

const received = <Value>(value: Value) => decodeState(encodeState(value)) as Value

/** A random mutation. Its path selects children by position, so it applies to any state. */
const write = fc.record({
  path: fc.array(fc.nat(4), { maxLength: 3 }),
  how: fc.constantFrom("set", "delete", "push", "shift", "splice", "move"),
  key,
  value: value.any
})
type Write = typeof write extends fc.Arbitrary<infer W> ? W : never

const act = (draft: any, { path, how, key, ...write }: Write): void => {
  const value = received(write.value)
  let place = draft
  for (const step of path) {
    const inner = place instanceof Table ? undefined : place[Object.keys(place)[step] ?? ""]
    if (typeof inner !== "object" || inner === null || inner instanceof Uint8Array) break
    place = inner
  }
  if (place instanceof Date) {
    place.setTime(key.length)
    return
  }
  if (place instanceof Table) {
    how === "delete" ? place.delete(key) : place.set(key, value)
    return
  }
  if (Array.isArray(place)) {
    if (how === "shift") place.shift()
    else if (how === "splice") place.splice(1, 1, value, value)
    // An object that is referenced twice becomes two equal copies.
    else if (how === "move") place.push(place[0] ?? null)
    else place.push(value)
    return
  }
  if (how === "delete") delete place[key]
  else put(place, key, how === "move" ? (place[Object.keys(place)[0] ?? ""] ?? null) : value)
}
/** Defines a property, because assigning to `__proto__` would change a new object's prototype. */
const put = (place: object, key: string, value: unknown) =>
  Reflect.defineProperty(place, key, {
    value,
    writable: true,
    enumerable: true,
    configurable: true
  })

/** Has more entries than the largest object that is copied on every change. */
const many = Object.fromEntries(Array.from({ length: 100 }, (_, i) => [`many ${i}`, { n: i }]))

describe("patches", () => {
  it("transform the old state into the new state, even after serialization", () => {
    const state = fc.dictionary(key, value.any, { noNullPrototype: false })
    const some = fc.constantFrom(undefined, "large", "parts")
    fc.assert(
      fc.property(state, some, fc.array(write, { maxLength: 6 }), (small, of, writes) => {
        const first = of === "large" ? { ...many, ...small } : small
        const before = freeze(of === "parts" ? { many: { ...first, ...many }, ...first } : first)
        const bytes = encodeState(before)
        const { state: after } = runOnDraft(before, (draft) =>
          writes.forEach((one) => act(draft, one))
        )
        expect(encodeState(before)).toEqual(bytes)
        const changes = diffStates(before, after)
        const sent = received(changes)
        // Comparing the encodings also checks that the key order matches the draft's.
        expect(encodeState(applyPatches(before, sent))).toEqual(encodeState(after))
        expect(encodeState(applyPatches(received(before), sent))).toEqual(
          encodeState(applyPatches(before, changes))
        )
      }),
      { numRuns: 200 }
    )
  })

  it("produce the same key order whether applied as a batch or individually", () => {
    fc.assert(
      fc.property(fc.boolean(), fc.array(write, { maxLength: 9 }), (isLarge, writes) => {
        const before = freeze({ ...(isLarge && many), a: 1, b: 2, toString: 3 })
        let state = before
        const all = writes.map((one) => {
          const { state: after } = runOnDraft(state, (draft) => act(draft, { ...one, path: [] }))
          const changes = received(diffStates(state, after))
          state = applyPatches(state, changes)
          return changes
        })
        expect(encodeState(applyPatches(before, all.flat()))).toEqual(encodeState(state))
      }),
      { numRuns: 200 }
    )
  })

  it("cannot pollute a prototype or set an array's length", () => {
    const before = freeze({ list: [1], inner: {} })
    for (const path of [["list"], ["inner"], []]) {
      for (const name of ["constructor", "__proto__"]) {
        const at = [...path, name, "prototype", "isAdmin"]
        expect(() => applyPatches(before, [{ set: at, value: true }])).toThrow(
          "patch does not match the state"
        )
      }
    }
    expect(() => applyPatches(before, [{ set: ["list", "length"], value: 1e9 }])).toThrow(
      "array index out of range"
    )
    expect(Reflect.get({}, "isAdmin")).toBeUndefined()
  })

  it("contain only the values that changed", () => {
    const before = freeze({
      owners: { a: "ann" } as Record<string, string>,
      log: [1, 2, 3],
      people: new Table<string>().set("x", "1").set("y", "2"),
      same: { big: "x".repeat(100) }
    })
    const { state } = runOnDraft(before, (draft) => {
      draft.owners["b"] = "bob"
      delete draft.owners["a"]
      draft.log.push(4)
      draft.people.set("x", "3")
      draft.same.big = "x".repeat(100)
    })
    expect(diffStates(before, state)).toEqual([
      { set: ["owners", "b"], value: "bob" },
      { delete: ["owners", "a"] },
      { splice: ["log"], from: 3, count: 0, added: [4] },
      { set: ["people", "x"], value: "3" }
    ])
    expect(state.same).toBe(before.same)
  })

  it("support values nested up to the depth limit, and very long arrays", () => {
    const nested = (depth: number): unknown => (depth === 0 ? "end" : [nested(depth - 1)])
    const before = freeze({ notes: [] as Array<unknown>, numbers: Array.from({ length: 200_000 }) })
    const { state } = runOnDraft(before, (draft) => {
      draft.notes.push(nested(97))
      draft.numbers = draft.numbers.map((_, i) => i)
    })
    expect(applyPatches(before, received(diffStates(before, state)))).toEqual(state)
    expect(() => runOnDraft(before, (draft) => void draft.notes.push(nested(99)))).toThrow(
      /levels deep/
    )
  })

  it("neither copy a large object nor retain earlier states", () => {
    const count = 20_000
    const owners = Object.fromEntries(Array.from({ length: count }, (_, i) => [`seat ${i}`, "ann"]))
    const first = freeze({ owners })
    const sell = (state: typeof first, seat: number) =>
      runOnDraft(state, (draft) => void (draft.owners[`seat ${seat}`] = "bob")).state
    const second = sell(first, 1)
    expect(getChangedKeys(first, second)).toEqual(["owners"])
    const startMs = performance.now()
    let last = second
    for (let seat = 0; seat < 500; seat++) last = sell(last, seat)
    // Copying the object for each command would take ten seconds.
    expect(performance.now() - startMs).toBeLessThan(5_000)
    expect(Object.values(last.owners).filter((owner) => owner === "bob")).toHaveLength(500)
    expect(second.owners["seat 2"]).toBe("ann")
    // The link to the previous state lasts only until the next command, or every state would leak.
    expect(getChangedKeys(first, second)).toBeUndefined()
  })

  it("contain only the changed entries of a table that was decoded from a snapshot", () => {
    const all = new Table<{ n: number }>()
    for (let n = 0; n < 10_000; n++) all.set(`${n}`, { n })
    const before = freeze({ all: received(all) })
    const { state } = runOnDraft(before, (draft) => void draft.all.set("7", { n: 0 }))
    expect(diffStates(before, state)).toEqual([{ set: ["all", "7"], value: { n: 0 } }])
  })

  it("omit the entries of a packed table that a command has only read", () => {
    const all = new Table<{ at: Date; tags: Array<string> }>()
    for (let n = 0; n < 10_000; n++) all.set(`${n}`, { at: new Date(n), tags: [] })
    const before = freeze({ all: received(all) })
    const { state } = runOnDraft(before, ({ all }) => {
      for (const [, { at, tags }] of all.entries({ limit: 50 })) if (+at === 1) tags.push("one")
    })
    const value = { at: new Date(1), tags: ["one"] }
    expect(diffStates(before, state)).toEqual([{ set: ["all", "1"], value }])
  })

  it("are computed without scanning a large table, whose other pages stay shared", () => {
    const table = new Table<number>()
    for (let i = 0; i < 100_000; i++) table.set(`k${i}`, i)
    const before = freeze({ table })
    // Any call of `listPages` indicates a scan of the whole table.
    const whole = vi.spyOn(Table.prototype, "listPages")
    const { state } = runOnDraft(before, (draft) => draft.table.set("k5", -1).delete("k70000"))
    const changes = diffStates(before, state)
    expect(changes).toEqual([{ set: ["table", "k5"], value: -1 }, { delete: ["table", "k70000"] }])
    expect(diffStates(applyPatches(before, changes), state)).toEqual([])
    expect(whole).not.toHaveBeenCalled()
    whole.mockRestore()
    const pages = before.table.listPages()
    const shared = state.table.listPages().filter((page) => pages.includes(page))
    expect(shared.length).toBe(pages.length - 2)
  })
})

describe("a draft", () => {
  const before = freeze({ owners: {} as Record<string, string>, list: [{ n: 1 }] })

  it("has no inherited keys, and treats __proto__ as an ordinary key", () => {
    runOnDraft(before, ({ owners }) => {
      for (const name of KEYS.slice(2)) expect(owners[name]).toBeUndefined()
      Reflect.set(owners, "__proto__", "ann")
      expect(Object.keys(owners)).toEqual(["__proto__"])
    })
  })

  it("does not share byte arrays with the state or the caller, even inside tables", () => {
    const bytes = Uint8Array.of(1, 2)
    const photos = new Table<{ photo: Uint8Array }>().set("a", { photo: bytes })
    const state = freeze({ bytes, table: new Table<Uint8Array>().set("a", bytes), photos })
    runOnDraft(state, (draft) => {
      draft.bytes[0] = 7
      draft.table.get("a")![0] = 7
      draft.photos.get("a")!.photo[0] = 7
      for (const [, { photo }] of draft.photos.entries()) photo[0] = 7
    })
    bytes[1] = 7
    const all = [state.bytes, state.table.get("a")!, state.photos.get("a")!.photo]
    expect(all.map((some) => [...some])).toEqual([
      [1, 2],
      [1, 2],
      [1, 2]
    ])
  })

  it("rejects an async command", async () => {
    const add = async (draft: { n: number }) => {
      await null
      return ++draft.n
    }
    expect(() => runOnDraft(freeze({ n: 1 }), add)).toThrow(/commands must be synchronous/)
    await new Promise((resolve) => setImmediate(resolve))
  })

  it("leaves the state unchanged if the command throws", () => {
    const command = () =>
      runOnDraft(before, (draft) => {
        draft.list[0]!.n = 2
        throw new Error("no")
      })
    expect(command).toThrow("no")
    expect(before.list[0]!.n).toBe(1)
  })

  it("is revoked when its command returns, and the state stays frozen", () => {
    const kept = runOnDraft(before, (draft) => void Object.assign(globalThis, { kept: draft }))
    expect(kept.state).toBe(before)
    const { kept: draft } = globalThis as unknown as { kept: typeof before }
    expect(() => draft.list).toThrow(TypeError)
    expect(() => before.list.push({ n: 2 })).toThrow(TypeError)
    const table = freeze({ t: new Table<number>() }).t
    expect(() => table.set("a", 1)).toThrow("frozen")
  })

  it.each([
    ["state.at", (draft: any) => (draft.at = /a/), "an instance of RegExp"],
    ["state.list[0].f", (draft: any) => (draft.list[0].f = () => 1), "a function"],
    ["result", () => new Map(), "an instance of Map"],
    ["state.list", (draft: any) => (draft.list[1] = draft), "levels deep"],
    ["state.list[1]", (draft: any) => (draft.list[4e9] = 1), "a hole"],
    ['"-1"', (draft: any) => (draft.list[-1] = 1), "invalid array index"],
    ["a key", (draft: any) => (draft[Symbol()] = 1), "a symbol"],
    ["structuredClone", (draft: any) => structuredClone(draft.list), "use snapshot"]
  ])("rejects a value that is not plain data, and reports its path: %s", (where, command, what) => {
    const go = () => runOnDraft(before, command)
    expect(go).toThrow(InvalidStateError)
    expect(go).toThrow(where)
    expect(go).toThrow(what)
  })
})
