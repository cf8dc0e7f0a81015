import { readFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { ProcessGroup } from "../../support/processes/processGroup.ts"

it("the Ben-Or measurement example prints call latencies and saves them as JSON", async () => {
  const group = await ProcessGroup.make({ size: 5, program: "examples/ben-or/server.ts" })
  await group.startAll()
  const { code, stdout } = await group.runProgram("examples/ben-or/measure.ts", "0.2").ended
  expect(code).toBe(0)
  const lines = stdout.split("\n").filter((line) => line.includes("'"))
  const rows = lines.map((line) => line.split("│").slice(2, -1).map(Number))
  expect(rows.map(([yes]) => yes)).toEqual([0, 0, 1, 1, 2, 2])
  for (const [, , p50Us, p99Us, errors] of rows) {
    expect(errors).toBe(0)
    expect(p50Us).toBeGreaterThan(0)
    expect(p99Us).toBeGreaterThanOrEqual(p50Us!)
  }
  const runs = JSON.parse(readFileSync(join(group.folder, "runs.json"), "utf8"))
  expect(runs).toMatchObject(
    [0, 1, 2].flatMap((yes) => ["processes", "virtual time"].map((on) => ({ yes, on })))
  )
})
