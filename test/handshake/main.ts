/** `npm run tool -- handshake`: checks the symbolic models of the link handshake with Verifpal. */
import { spawnSync } from "node:child_process"
import { readdirSync } from "node:fs"
import { join } from "node:path"
import { parseArgs } from "node:util"
import {
  type FailUsage,
  makeIntegerParser,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"

const INSTALL = "cargo install verifpal --version 1.6.7 --locked"

const HELP = `Usage: npm run tool -- handshake [options]

Search symbolic models of the link handshake for attacks. The search is bounded, so a query that
passes is not a proof. The command requires verifpal on the PATH:
  ${INSTALL}

Options:
  --model FILE  Model to check; repeat it for several (default: every model in test/handshake)
  --sessions N  Concurrent handshakes per host, from 1 to 16 (default: 1)
  --help        Show this help

Example:
  npm run tool -- handshake --model test/handshake/kciDialer.vp --sessions 2

Exit code: 0 if every query passed, 1 if a query failed or a model could not be analyzed, 2 for
invalid options or if verifpal is not installed.
`

const MODELS = readdirSync(import.meta.dirname)
  .filter((name) => name.endsWith(".vp"))
  .map((name) => join(import.meta.dirname, name))

const usage: FailUsage = makeUsage("handshake")

const main = (): void => {
  const { model, sessions, help } = parseOrExit(usage, () =>
    parseArgs({
      options: {
        model: { type: "string", multiple: true, default: MODELS },
        sessions: { type: "string", default: "1" },
        help: { type: "boolean", default: false }
      }
    })
  )
  if (help) {
    process.stdout.write(HELP)
    return
  }
  const count = makeIntegerParser(usage)("sessions", sessions, 1, 16)
  // Without `--fail-on-attack`, Verifpal exits with code 0 even if it finds an attack.
  const options = ["--fail-on-attack", "--quiet", "--sessions", `${count}`]
  for (const file of model) {
    process.stdout.write(`${file}\n`)
    const { status, error } = spawnSync("verifpal", ["verify", ...options, file], {
      stdio: "inherit"
    })
    if (error !== undefined)
      usage(`failed to run verifpal (${error.message}): install it with "${INSTALL}"`)
    if (status !== 0) process.exitCode = 1
  }
}

main()
