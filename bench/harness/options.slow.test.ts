import { assert, describe, it } from "vitest"
import { readCommand } from "./options.ts"

const readHedgeMs = async (...args: ReadonlyArray<string>): Promise<number | undefined> =>
  (await readCommand(["compare-etcd", ...args]))!.runs
    .flatMap(({ points }) => points)
    .find(({ bench }) => bench === "paxos")!.hedgeMs

describe("readCommand", () => {
  it("lets an explicit option override the preset of a comparison", async () => {
    assert.strictEqual(await readHedgeMs(), 500)
    assert.strictEqual(await readHedgeMs("--hedge=20"), 20)
  })
})
