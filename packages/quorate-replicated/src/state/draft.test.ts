import { setFlagsFromString } from "node:v8"
import { expect, it } from "vitest"
import { Table } from "../../../../src/state/Table.ts"
import { makeBox, runInBox } from "./draft.ts"
import { applyPatches, diffStates } from "./patches.ts"

setFlagsFromString("--allow-natives-syntax")
const hasFastProperties = new Function("object", "return %HasFastProperties(object)")

it("commands and patches keep the state's objects out of V8's slow dictionary mode", () => {
  const before = makeBox({ jobs: new Table<object>() })
  const { box } = runInBox(before, ({ jobs }) => void jobs.set("a", { status: "ready", atMs: 1 }))
  for (const { state } of [box, applyPatches(before, diffStates(before, box))]) {
    const objects = Object.entries({ state, table: state.jobs, entry: state.jobs.get("a") })
    expect(objects.filter(([, it]) => !hasFastProperties(it)).map(([name]) => name)).toEqual([])
  }
})

it("a command does not expand an object's sparse integer keys into an array", () => {
  const hasHashedElements = new Function("object", "return %HasDictionaryElements(object)")
  let box = makeBox({ byId: {} as Record<string, number> })
  for (const key of ["1000", "other"]) {
    box = runInBox(box, ({ byId }) => void (byId[key] = 1)).box
    expect(hasHashedElements(box.state.byId)).toBe(true)
  }
})
