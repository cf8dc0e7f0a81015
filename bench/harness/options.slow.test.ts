import { assert, describe, it } from "vitest"
import { readCommand } from "./options.ts"

const readInflight = async (...args: ReadonlyArray<string>): Promise<number> =>
  (await readCommand(["compare-tcp", ...args]))!.runs[0]!.points[0].inflight

describe("readCommand", () => {
  it("lets an explicit option override the preset of a comparison", async () => {
    assert.strictEqual(await readInflight(), 1)
    assert.strictEqual(await readInflight("--inflight=7"), 7)
  })
})
