/** `npm run tool -- fuzz`: runs the decoders on mutated inputs. */
import { parseArgs } from "node:util"
import {
  exitIfHelpRequested,
  formatChoices,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"
import { fuzz, type Outcome } from "./fuzz.ts"
import { TARGETS } from "./targets.ts"

const NAMES = TARGETS.map(({ name }) => name)
const INPUTS = 1_000_000
/** The memory growth that is tolerated for caches and compiled code. */
const GROWTH_BYTES_MAX = 4 * 2 ** 20

exitIfHelpRequested(`Usage: npm run tool -- fuzz [options]

Fuzz the decoders with mutated inputs. An input that breaks a decoder is saved in
test/fuzz/findings.

Options:
  --target NAMES  Comma-separated decoders to fuzz (default: all):
${formatChoices(NAMES, 20)}
  --inputs N      Total number of inputs, shared among the targets (default: ${INPUTS})
  --seed S        Seed for the mutations (default: 1)
  --json          Print the results as JSON
  -h, --help      Show this help

Example:
  npm run tool -- fuzz --inputs 100000 --seed 7

Exit code: 0 if all targets passed, 1 for a finding or memory growth, 2 for invalid options.
`)

const usage = makeUsage("fuzz")
const values = parseOrExit(usage, () =>
  parseArgs({
    options: {
      target: { type: "string" },
      inputs: { type: "string", default: String(INPUTS) },
      seed: { type: "string", default: "1" },
      json: { type: "boolean", default: false }
    }
  })
)
const chosen = (values.target ?? "").split(",").filter((name) => name !== "")
const targets = TARGETS.filter(({ name }) => chosen.length === 0 || chosen.includes(name))
const unknown = chosen.find((name) => !NAMES.includes(name))
if (unknown !== undefined) usage(`unknown target "${unknown}": expected one of ${NAMES.join(", ")}`)

const shares = targets.reduce((sum, { cost }) => sum + 1 / cost, 0)
const grown = ({ memory: [early, late] }: Outcome): boolean => late - early > GROWTH_BYTES_MAX

const line = (it: Outcome): string => {
  const [early, late] = it.memory
  const memory = early === 0 ? "" : `, memory growth ${((late - early) / 1024).toFixed(0)} KiB`
  const found = it.finding ? `\n  ${it.finding.what}\n  ${it.finding.file}` : ""
  const perInput = ((1e6 * it.seconds) / it.inputs).toFixed(1)
  const taken = `${it.accepted} of ${it.inputs} inputs accepted`
  const worst = `${perInput} µs per input, slowest ${it.worstMs.toFixed(1)} ms`
  return `${it.target}: ${taken}, ${worst}${memory}${found}`
}

const outcomes = await Array.fromAsync(targets, async (target) => {
  const inputs = Math.ceil(Number(values.inputs) / target.cost / shares)
  const outcome = await fuzz(target, { inputs, seed: Number(values.seed) })
  if (!values.json) console.log(line(outcome))
  return outcome
})
if (values.json) console.log(JSON.stringify(outcomes))
const failed = outcomes.some((it) => it.finding !== undefined || grown(it))
process.exitCode = failed ? 1 : 0
