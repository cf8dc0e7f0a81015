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

it("the results list every bug, and only bugs that need many runs are rare", async () => {
  const [, ...lines] = readSource("test/bugs/results.csv").text.trimEnd().split("\n")
  const rows = lines.map((line) => line.split(","))
  const bugs = await listBugs()
  expect(rows.map(([name]) => name)).toEqual(bugs.map(({ name }) => name))
  const quick = bugs.filter((_, i) => Number.parseInt(rows[i]![1]!, 10) <= USUAL_RUNS_MAX)
  expect(quick.filter((bug) => bug.isRare).map((bug) => bug.name)).toEqual([])
})

it("every regression test that a bug names exists", async () => {
  const tests = (await listBugs()).flatMap(({ regressionTest }) => regressionTest ?? [])
  expect(tests).not.toEqual([])
  for (const { file, title } of tests) expect(readSource(file).text, file).toContain(title)
})
