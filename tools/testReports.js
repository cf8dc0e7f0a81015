// Summarizes the Vitest JSON reports that are passed as arguments: the slowest files, the failures
// and the totals. The totals come last because CI keeps only the end of a long log.
import { readFileSync } from "node:fs"
import { relative } from "node:path"

const SLOWEST_FILES = 30

const hasFailed = ({ status }) => status === "failed"
const getSeconds = ({ startTime, endTime }) => Math.round((endTime - startTime) / 1_000)
const write = (line) => process.stdout.write(`${line}\n`)

const files = process.argv
  .slice(2)
  .flatMap((report) => JSON.parse(readFileSync(report, "utf8")).testResults)
  .sort((a, b) => getSeconds(b) - getSeconds(a))

write("slowest files:")
for (const file of files.slice(0, SLOWEST_FILES))
  write(`${String(getSeconds(file)).padStart(5)} s  ${relative("", file.name)}`)

for (const { name, message, assertionResults } of files.filter(hasFailed)) {
  write(`\nFAILED: ${relative("", name)}`)
  if (message !== "") write(message)
  for (const { fullName, failureMessages } of assertionResults.filter(hasFailed))
    write(`${fullName}\n${failureMessages.join("\n")}\n`)
}

const tests = files.flatMap(({ assertionResults }) => assertionResults)
const [passed, failed] = ["passed", "failed"].map(
  (status) => tests.filter((test) => test.status === status).length
)
write(`tests: ${passed} passed, ${failed} failed, ${tests.length - passed - failed} skipped`)
