/**
 * Compares this repository's linearizability checker with Porcupine on random histories. It
 * requires Go and access to a Go module proxy. To compare 10,000 histories of each kind, run:
 *
 *     node --conditions=quorate-source test/fuzz/porcupine/main.ts 10000
 *
 * With ACCEPT=1 it writes Porcupine's results to results.txt, for linearizability.test.ts.
 */
import { spawnSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { fileURLToPath } from "node:url"
import { checkLinearizability } from "../../../src/testing/linearizability/linearizability.ts"
import { generateHistory, SUBJECTS } from "../../support/models/histories.ts"

const cwd = fileURLToPath(new URL("../../linearizability/porcupine", import.meta.url))
const count = Number(process.argv[2] ?? 1_000)
const results = Object.entries(SUBJECTS).map(([object, subject]) => {
  const histories = Array.from({ length: count }, (_, seed) =>
    generateHistory(subject, seed, 5 + (seed % 20))
  )
  const input = histories.map((operations) => JSON.stringify({ object, operations })).join("\n")
  const go = spawnSync("go", ["run", "."], { cwd, input, encoding: "utf8", maxBuffer: 2 ** 30 })
  if (go.status !== 0) throw new Error(go.error?.message ?? go.stderr)
  const ours = histories.map((history) =>
    checkLinearizability(history, subject.model).kind === "linearizable" ? "1" : "0"
  )
  const differences = histories.filter((_, seed) => ours[seed] !== go.stdout[seed]).length
  console.log(`${object}: ${count} histories, ${differences} differences`)
  return `${object} ${go.stdout}\n`
})
if (process.env["ACCEPT"]) writeFileSync(new URL("results.txt", import.meta.url), results.join(""))
