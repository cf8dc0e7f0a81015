/** `npm run tool -- crash-points`: crashes a node at every step and disk operation in turn. */
import { parseArgs } from "node:util"
import { crashAt, listCrashPoints } from "../../src/testing/internal.ts"
import {
  type FailUsage,
  formatChoices,
  makeIntegerParser,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"
import { SCENARIOS } from "./scenarios.ts"

const HELP = `Usage: npm run tool -- crash-points [options]

Crash a simulated node after each engine step and each disk operation, in one run per crash point.

Options:
  --scenario NAME   Scenario to test (default: all of them in sequence)
${formatChoices(Object.keys(SCENARIOS), 22)}
  --seed S          Seed of the scenario (default: 1)
  --again N         Crash the node again N steps or operations later (default: 0, crash once)
  --every K         Test only every K-th crash point (default: 1)
  --first I         Index of the first crash point to test (default: 0)
  --help            Show this help

Example:
  npm run tool -- crash-points --scenario "leader change" --every 10

Exit code: 0 if all runs passed, 1 if a run violated a property, 2 for invalid options.
Each reported failure includes the command that reproduces it.
`
const FAILURES_SHOWN = 10

const usage: FailUsage = makeUsage("crash-points")
const parseInteger = makeIntegerParser(usage)

const readOptions = () => {
  const values = parseOrExit(usage, () =>
    parseArgs({
      options: {
        scenario: { type: "string" },
        seed: { type: "string", default: "1" },
        again: { type: "string", default: "0" },
        every: { type: "string", default: "1" },
        first: { type: "string", default: "0" },
        help: { type: "boolean", default: false }
      }
    })
  )
  const { scenario, help } = values
  const names = Object.keys(SCENARIOS)
  if (scenario !== undefined && !names.includes(scenario)) {
    return usage(`unknown scenario "${scenario}": expected one of ${names.join(", ")}`)
  }
  return {
    help,
    names: scenario === undefined ? names : [scenario],
    seed: parseInteger("seed", values.seed, 0, 2 ** 52),
    again: parseInteger("again", values.again, 0, 1_000_000),
    every: parseInteger("every", values.every, 1, 1_000_000),
    first: parseInteger("first", values.first, 0, 1_000_000)
  }
}

const main = (): void => {
  const { help, names, seed, again, every, first } = readOptions()
  if (help) {
    process.stdout.write(HELP)
    return
  }
  let failures = 0
  let tried = 0
  for (const name of names) {
    const options = SCENARIOS[name]!(seed)
    const all = listCrashPoints(options)
    const points = all.filter((_, i) => i >= first && (i - first) % every === 0)
    tried += points.length
    const startMs = performance.now()
    for (const point of points) {
      const { failure } = crashAt(options, point, again)
      if (failure === undefined || ++failures > FAILURES_SHOWN) continue
      const where = `node ${point.node} crashed after ${point.kind} ${point.after}`
      const at = all.indexOf(point)
      const line =
        `--scenario "${name}" --seed ${seed} --again ${again} ` +
        `--every ${all.length} --first ${at}`
      process.stderr.write(
        `${where}: ${failure}\n  reproduce: npm run tool -- crash-points ${line}\n`
      )
    }
    const seconds = Math.round(performance.now() - startMs) / 1000
    process.stdout.write(`${name}: ${points.length} of ${all.length} crash points, ${seconds} s\n`)
  }
  if (tried === 0)
    return usage(`invalid --first "${first}": expected an index below the number of crash points`)
  process.stdout.write(`${failures} failures\n`)
  process.exitCode = failures > 0 ? 1 : 0
}

main()
