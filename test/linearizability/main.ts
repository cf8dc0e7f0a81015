/** `npm run tool -- linearizability`: checks whether recorded histories are linearizable. */
import { existsSync, readFileSync } from "node:fs"
import { resolve } from "node:path"
import { parseArgs } from "node:util"
import { checkLinearizability, formatViolation } from "quorate/testing"
import {
  type FailUsage,
  makeIntegerParser,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"
import { FORMATS, type Format, readHistory } from "./recordedHistories.ts"

const HELP = `Usage: npm run tool -- linearizability --model NAME [options] FILE...

Check whether recorded histories are linearizable. Prints each file's name and its result:
linearizable, not-linearizable, or unknown if the check reached its time or step limit.

Options:
  --model NAME  Sequential specification and log format (required)
                  etcd: a register with read, write and compare-and-set, as logged by Jepsen
                  kv: a map with get, put and append
  --seconds S   Time limit per file (default: 60)
  --explain     Explain the violation in each history that is not linearizable
  --help        Show this help

Example:
  npm run tool -- linearizability --model kv --explain history.txt

Exit code: 0 for any result, 2 for invalid options or a file that cannot be read or parsed.
`

/** The step limit for each key. A search of this length uses about a gigabyte of memory. */
const STEPS_MAX = 5_000_000

const usage: FailUsage = makeUsage("linearizability")
const parseInteger = makeIntegerParser(usage)

const readOptions = () =>
  parseArgs({
    allowPositionals: true,
    options: {
      model: { type: "string" },
      seconds: { type: "string", default: "60" },
      explain: { type: "boolean", default: false },
      help: { type: "boolean", default: false }
    }
  })

/** npm runs scripts in the package root, so fall back to the user's directory, INIT_CWD. */
const resolvePath = (file: string): string => {
  const userPath = resolve(process.env["INIT_CWD"] ?? "", file)
  return existsSync(file) || !existsSync(userPath) ? file : userPath
}

const check = (file: string, format: Format, seconds: number, explain: boolean): void => {
  const history = readHistory(readFileSync(resolvePath(file), "utf8"), format)
  const endMs = performance.now() + seconds * 1000
  const result = checkLinearizability(history, format.model, {
    stepsMax: STEPS_MAX,
    shouldStop: () => performance.now() > endMs
  })
  process.stdout.write(`${file} ${result.kind}\n`)
  if (explain && result.kind === "not-linearizable") {
    process.stdout.write(`${formatViolation(result.violation).replaceAll(/^/gm, "  ")}\n`)
  }
}

const main = (): void => {
  const { values, positionals } = parseOrExit(usage, () => ({ values: readOptions() }))
  if (values.help) {
    process.stdout.write(HELP)
    return
  }
  const names = Object.keys(FORMATS).join(", ")
  if (values.model === undefined) return usage(`missing option --model: expected one of ${names}`)
  const format = Object.hasOwn(FORMATS, values.model) ? FORMATS[values.model] : undefined
  if (format === undefined)
    return usage(`unknown model "${values.model}": expected one of ${names}`)
  if (positionals.length === 0) return usage("missing argument FILE")
  const seconds = parseInteger("seconds", values.seconds, 1, 1_000_000)
  for (const file of positionals) {
    try {
      check(file, format, seconds, values.explain)
    } catch (error) {
      process.stderr.write(`linearizability: ${file}: ${(error as Error).message}\n`)
      process.exitCode = 2
    }
  }
}

main()
