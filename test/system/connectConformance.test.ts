import { expect, it } from "vitest"
import { runConformanceSuite } from "../support/connectConformance/runSuite.ts"

it("a node passes every applicable case of the Connect conformance suite", async () => {
  expect(await runConformanceSuite([])).toBe(2_548)
})
