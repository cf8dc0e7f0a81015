/**
 * Runs random commands on a group and on plain objects. A command must either have the same effect
 * at every replica as on the plain objects, or be rejected with a reason and have no effect.
 */
import fc from "fast-check"
import { expect, it } from "vitest"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "../../../../src/state/Table.ts"
import { scaleSeeds } from "../../../../test/support/seeds.ts"
import { FakeConsensus } from "../../test/support/fakeConsensus.ts"
import { RejectedError, replicated, snapshot } from "../index.ts"
import { DEPTH_MAX } from "./validState.ts"

const makeObject = (fields: object = {}) => Object.assign(Object.create(null), fields)
const nest = (value: unknown, depth: number): unknown =>
  depth === 0 ? value : nest(depth % 2 === 0 ? [value] : makeObject({ a: value }), depth - 1)

const VALUES = {
  number: () => -0,
  text: () => "\ud800",
  nothing: () => undefined,
  date: () => new Date(5),
  bytes: () => Uint8Array.of(1, 2),
  object: () => makeObject({ a: 1, b: makeObject({ at: new Date(1) }) }),
  list: () => [makeObject({ a: 1 }), [2], Uint8Array.of(3)],
  table: () => new Table<unknown>().set("a", makeObject({ a: [1] })).set("b", new Date(2)),
  deep: () => nest(1, 60),
  map: () => new Map(),
  function: () => () => 1,
  sparse: () => new Array(3)
}

/** Assigns in sloppy mode, in which a write to a frozen object fails silently. */
const assign = new Function("object", "key", "value", "object[key] = value")

const isCollection = (value: unknown): value is object =>
  Array.isArray(value) ||
  value instanceof Table ||
  (typeof value === "object" &&
    value !== null &&
    [undefined, Object].includes(value.constructor as any))

const listKeys = (parent: object): Array<string> =>
  parent instanceof Table
    ? Array.from(parent.entries({ limit: 8 }), ([key]) => key)
    : Object.keys(parent)
const read = (parent: any, key: string) => (parent instanceof Table ? parent.get(key) : parent[key])

/** Selects children by position, so that a path applies to any state. */
const select = (root: object, path: ReadonlyArray<number>): any =>
  path.reduce((parent: unknown, step) => {
    const keys = isCollection(parent) ? listKeys(parent) : []
    const child = keys.length > 0 && read(parent, keys[step % keys.length]!)
    return typeof child === "object" && child !== null ? child : parent
  }, root)

const write = (target: any, key: string | number, value: unknown): void => {
  if (target instanceof Date) target.setTime(String(key).length)
  else if (target instanceof Uint8Array) assign(target, 0, 9)
  else if (target instanceof Table) target.set(key as string, value)
  else if (Array.isArray(target)) assign(target, typeof key === "number" ? key : 0, value)
  else if (isCollection(target)) assign(target, key, value)
}
const remove = (target: any, key: string): void => {
  if (Array.isArray(target)) target.shift()
  else if (target instanceof Table) target.delete(key)
  else if (isCollection(target)) Reflect.deleteProperty(target, key)
}

const path = fc.array(fc.nat(5), { maxLength: 4 })
const step = fc.record({
  how: fc.constantFrom("set", "delete", "move", "bury", "copy", "snapshot", "iterate", "reverse"),
  to: path,
  from: path,
  key: fc.constantFrom<string | number>("a", "b", "toString", "0", 0, 1, 9),
  value: fc.constantFrom(...(Object.keys(VALUES) as Array<keyof typeof VALUES>))
})
type Step = typeof step extends fc.Arbitrary<infer S> ? S : never

const act = (state: object, { how, to, from, key, value }: Step): void => {
  const [target, source] = [select(state, to), select(state, from)]
  if (how === "set") write(target, key, VALUES[value]())
  else if (how === "delete") remove(target, String(key))
  else if (how === "move") write(target, key, source)
  else if (how === "bury") write(target, key, nest(source, 45))
  else if (how === "reverse" && Array.isArray(target)) target.reverse()
  else if (how === "copy" && source instanceof Table) {
    // The copy shares the entries, so this write must reach both tables.
    const entry = select(source, [0])
    write(target, key, source.copy())
    if (entry !== source) write(entry, "b", 7)
  } else if (how === "snapshot") write(target, key, takeSnapshot(source))
  else if (how === "iterate" && target instanceof Table) {
    for (const [at, entry] of target.entries({ limit: 4 })) {
      write(entry, "a", at)
      target.delete("b")
    }
  }
}

/** Copies valid data, and throws for data that a state cannot hold. */
const toPlain = (value: any, depth = 1): unknown => {
  if (typeof value === "function") throw new TypeError("a function")
  if (typeof value !== "object" || value === null) return value
  if (depth > DEPTH_MAX) throw new RangeError("too deep")
  if (value instanceof Date) return new Date(value)
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (!isCollection(value)) throw new TypeError("an instance")
  if (Array.isArray(value) && Object.keys(value).length < value.length) throw new Error("a hole")
  const copy: any = value instanceof Table ? new Table() : Array.isArray(value) ? [] : makeObject()
  for (const [key, item] of value instanceof Table ? value.entries() : Object.entries(value))
    if (copy instanceof Table) copy.set(key, toPlain(item, depth + 1))
    else copy[key] = toPlain(item, depth + 1)
  return copy
}

/** Like `toPlain`, it throws for invalid data, such as a cycle. */
const takeSnapshot = (value: unknown): unknown => {
  toPlain(value)
  return snapshot(value)
}

const check = async (initial: () => object, commands: ReadonlyArray<ReadonlyArray<Step>>) => {
  const run = (state: object, index: number) => commands[index]!.forEach((it) => act(state, it))
  const service = replicated({ name: "random", state: initial, commands: { run, start: () => {} } })
  const group = new FakeConsensus(service, 2 ** 26)
  await group.call(1, "start", undefined)
  // A large table that is decoded from a snapshot stores its entries as bytes.
  group.restart(1)
  let model = initial()
  for (const index of commands.keys()) {
    let isValid = true
    try {
      const next = toPlain(model) as object
      run(next, index)
      model = toPlain(next) as object
    } catch {
      isValid = false
    }
    const error = await group.call(2, "run", index).catch((thrown) => thrown)
    if (isValid) expect(error).toBeUndefined()
    else if (!(error instanceof RejectedError))
      expect(group.warnings.pop()).toMatch(/table key|too deep|a hole|an instance|a function/)
    group.restart(3)
    const expected = Buffer.from(encodeState(model))
    for (const id of [1, 2, 3]) {
      const { state } = group.replica(id).instance
      if (!expected.equals(encodeState(state)))
        expect(decodeState(encodeState(state))).toStrictEqual(decodeState(expected))
      expect(expected.equals(encodeState(state))).toBe(true)
    }
  }
}

const commands = fc.array(fc.array(step, { minLength: 1, maxLength: 4 }), { maxLength: 8 })

it("every replica applies what the leader accepts, with the effect on plain objects", () => {
  const initial = () =>
    makeObject({ a: VALUES.table(), b: VALUES.list(), c: VALUES.object(), d: VALUES.deep() })
  const property = fc.asyncProperty(commands, (all) => check(initial, all))
  return fc.assert(property, { numRuns: scaleSeeds(400) })
})

it("the same holds for a table whose entries are packed", () => {
  const initial = () => {
    const table = VALUES.table().set("A", VALUES.list()).set("B", VALUES.object())
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`z${i}`, i)
    return makeObject({ table })
  }
  const property = fc.asyncProperty(commands, (all) => check(initial, all.slice(0, 3)))
  return fc.assert(property, { numRuns: scaleSeeds(25) })
})

it("a command that references a large value many times is rejected at once", async () => {
  const service = replicated({
    name: "large",
    state: () => ({
      part: Array.from({ length: 100_000 }, (_, i) => i),
      all: [] as Array<unknown>
    }),
    commands: { repeat: (state) => void (state.all = new Array(100_000).fill(state.part)) }
  })
  const call = new FakeConsensus(service).call(1, "repeat", undefined)
  await expect(call).rejects.toMatchObject({ statusCode: 413 })
})
