import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { readSource } from "../repository/sources.ts"
import { USUAL_RUNS_MAX } from "./bug.ts"
import { listBugs } from "./suites.ts"

const PAGE = readSource("docs/project/bug-benchmark.md").text

it("the documented command finds a bug, and prints its row and the totals", async () => {
  const [, command] = /^npm (run tool -- bugs .*)$/m.exec(PAGE)!
  const { stdout } = await promisify(execFile)("npm", command!.split(" "))
  expect(stdout).toMatch(/^\| decree-lowest-ballot \| 1 of 1 \| \d+ \| [\d.]+ \| \d+ \|$/m)
  expect(stdout).toContain("Found within 60 s: 1 of 1 (100%).")
})

it("the benchmark's page lists every bug, and only bugs that need many runs are rare", async () => {
  const rows = [...PAGE.matchAll(/^\| `(.+?)` \| (.+?) \| (.+?) \| (\d+|Missed) \|/gm)]
  const bugs = await listBugs()
  const described = bugs.map(({ name, summary, source }) => [name, summary, source])
  expect(rows.map((row) => row.slice(1, 4))).toEqual(described)
  const quick = bugs.filter((_, i) => Number(rows[i]![4]) <= USUAL_RUNS_MAX)
  expect(quick.filter((bug) => bug.isRare).map((bug) => bug.name)).toEqual([])
})

it("every regression test that a bug names exists", async () => {
  const tests = (await listBugs()).flatMap(({ regressionTest }) => regressionTest ?? [])
  expect(tests).not.toEqual([])
  for (const { file, title } of tests) expect(readSource(file).text, file).toContain(title)
})
