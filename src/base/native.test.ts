import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"

it.each(["native", "portable"])("%s hashes and byte searches agree with Node.js", (kind) => {
  const script = `${import.meta.dirname}/../../test/support/models/checkByteFunctions.ts`
  const { status, stderr } = spawnSync(process.execPath, [script, kind], { encoding: "utf8" })
  expect(status, stderr).toBe(0)
})
