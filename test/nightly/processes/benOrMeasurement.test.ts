/** Runs the Ben-Or measurement example with five node processes and a client. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import {
  makeGroupDir,
  startProgram,
  waitUntilListening
} from "../../support/processes/processGroup.ts"

it("the Ben-Or measurement example prints call latencies and saves them as JSON", async () => {
  const { folder } = await makeGroupDir({ size: 5, faults: "crash" })
  await waitUntilListening(
    ["1", "2", "3", "4", "5"].map((id) => startProgram("examples/ben-or/server.ts", [id], folder))
  )
  const { code, stdout } = await startProgram("examples/ben-or/measure.ts", ["0.2"], folder).ended
  expect(code).toBe(0)
  const lines = stdout.split("\n").filter((line) => line.includes("'"))
  const rows = lines.map((line) => line.split("│").slice(2, -1).map(Number))
  expect(rows.map(([yes]) => yes)).toEqual([0, 0, 1, 1, 2, 2])
  for (const [, , p50Us, p99Us, errors] of rows) {
    expect(errors).toBe(0)
    expect(p50Us).toBeGreaterThan(0)
    expect(p99Us).toBeGreaterThanOrEqual(p50Us!)
  }
  const runs = JSON.parse(readFileSync(join(folder, "runs.json"), "utf8"))
  expect(runs).toMatchObject(
    [0, 1, 2].flatMap((yes) => ["processes", "virtual time"].map((on) => ({ yes, on })))
  )
})
