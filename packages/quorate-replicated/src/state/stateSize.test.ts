import fc from "fast-check"
import { describe, expect, it } from "vitest"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { Table } from "../../../../src/state/Table.ts"
import { awaitStatus, FakeConsensus } from "../../test/support/fakeConsensus.ts"
import { replicated } from "../index.ts"
import { makeBox, runInBox } from "./draft.ts"
import { diffStates } from "./patches.ts"
import { checkNewSize, measure } from "./stateSize.ts"

describe("checkNewSize", () => {
  const initial = () => ({
    table: new Table<unknown>(),
    list: [] as Array<unknown>,
    small: {} as Record<string, unknown>,
    large: Object.fromEntries<unknown>(Array.from({ length: 70 }, (_, i) => [`k${i}`, i]))
  })
  type Edit = (state: ReturnType<typeof initial>, key: string, value: unknown) => unknown
  const EDITS: ReadonlyArray<Edit> = [
    ({ table }, key, value) => void table.set(key, value),
    ({ table }, key) => table.delete(key),
    ({ list }, _, value) => list.push(value),
    ({ list }, _, value) => (list[0] = value),
    ({ list }) => list.shift(),
    ({ small }, key, value) => (small[key] = value),
    ({ small }, key) => delete small[key],
    ({ small, table }, key) => void (small[key] = table.copy()),
    ({ large }, key, value) => (large[key] = value),
    ({ large }, key) => delete large[key],
    (state) => void (state.table = new Table()),
    (state) => void (state.large = {})
  ]
  const value = fc.oneof(
    fc.jsonValue({ maxDepth: 2 }),
    fc.uint8Array({ maxLength: 200, size: "max" }),
    fc.bigInt(),
    fc.date(),
    fc.constantFrom(undefined, "ä€😀", "a\ud800")
  )
  const edit = fc.tuple(fc.constantFrom(...EDITS), fc.constantFrom("k1", "k2", "ü"), value)

  it("equals a full measurement, and is at least the encoded length, after any commands", () => {
    fc.assert(
      fc.property(fc.array(fc.array(edit, { maxLength: 4 }), { minLength: 5 }), (commands) => {
        let state = makeBox(initial())
        let bytes = measure(state.state)
        for (const edits of commands) {
          const { box } = runInBox(state, (draft) => {
            for (const [apply, key, value] of edits) apply(draft, key, value)
          })
          bytes = checkNewSize({ state, bytes }, box, diffStates(state, box), Infinity)
          state = box
          const encoded = encodeState(state.state)
          expect(bytes).toBe(measure(decodeState(encoded)))
          expect(bytes).toBeGreaterThanOrEqual(encoded.length)
        }
      })
    )
  })
})

const definition = {
  name: "files",
  state: () => ({ files: new Table<string>() }),
  commands: {
    write: ({ files }: { files: Table<string> }, [name, bytes]: [string, number]) =>
      void files.set(name, "x".repeat(bytes))
  }
}
const files = replicated(definition)

describe("stateBytesMax", () => {
  const write = (group: FakeConsensus<any>, name: string, bytes: number, idempotencyKey?: string) =>
    awaitStatus(group.call(2, "write", [name, bytes], { idempotencyKey }))

  it("rejects concurrent writes beyond the limit, even after a restart and failover", async () => {
    const group = new FakeConsensus(files, 1_000)
    const statuses = await Promise.all(["a", "b", "c"].map((name) => write(group, name, 400)))
    expect(statuses).toEqual(["ok", "ok", 507])
    group.restart(3)
    group.leader = 3
    expect(await write(group, "c", 400)).toBe(507)
    expect(group.replica(3).instance.state.files.size).toBe(2)
  })

  it("accepts a rejected write once space is freed, but only with a new key", async () => {
    const group = new FakeConsensus(files, 1_000)
    await write(group, "a", 900)
    expect(await write(group, "b", 400, "key")).toBe(507)
    await write(group, "a", 0)
    expect(await write(group, "b", 400, "key")).toBe(507)
    expect(await write(group, "b", 400, "new key")).toBe("ok")
  })

  it("accepts only writes that do not grow a restored state that exceeds the limit", async () => {
    const source = new FakeConsensus(files)
    await write(source, "a", 5_000)
    // A backup does not contain the size.
    source.replica(1).machine.stateBytes = 0
    const group = new FakeConsensus(files, 1_000)
    group.recover(source.snapshot(), "0a")
    const statuses = []
    for (const bytes of [5_001, 5_000, 4_000]) statuses.push(await write(group, "a", bytes))
    expect(statuses).toEqual([507, "ok", "ok"])
  })

  it("does not commit a migration that exceeds the limit", async () => {
    const group = new FakeConsensus(files, 1_000)
    await write(group, "a", 1)
    const next = replicated({
      ...definition,
      version: 2,
      previous: files,
      migrate: (old) => ({ ...old, padding: "x".repeat(1_000) })
    })
    for (const id of [1, 2, 3]) group.restart(id, next)
    await expect(group.finalizeAt(2)).rejects.toThrow("state is full")
    expect(await write(group, "b", 1)).toBe("ok")
    expect(group.replica(1).machine.version).toBe(1)
  })
})
