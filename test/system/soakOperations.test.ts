/** A slice of `npm run year`. */
import { expect, it } from "vitest"
import { runSource } from "../support/processes.ts"

it("no write fails while members come and move, a disk is lost, and all restart", async () => {
  const args = ["--writes", "50", "--pause", "0", "--jobs", "5"]
  const { code, stdout, stderr } = await runSource("tools/nemesis/operations/scenario.ts", args)
    .ended
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" })
  expect(stdout).toMatch(/^\| a moved address \| \d+ \| .* \| [1-9]\d* \| \d+ ms \|$/m)
  expect(stdout).toMatch(/^0 writes failed, 0 are lost$/m)
})
