import { assert, describe, it } from "vitest"
import { readCommand } from "./options.ts"

const readNodes = async (...args: ReadonlyArray<string>): Promise<number> =>
  (await readCommand(["compare-hedged", ...args]))!.runs[0]!.points[0].nodes

describe("readCommand", () => {
  it("lets an explicit option override the preset of a comparison", async () => {
    assert.strictEqual(await readNodes(), 5)
    assert.strictEqual(await readNodes("--nodes=7"), 7)
  })
})
