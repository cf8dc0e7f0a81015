/** The command `quorate diagram`: makes a page that shows a recorded run. */
import { readFileSync, writeFileSync } from "node:fs"
import { parseArgs } from "node:util"
import { formatSystemError, getSystemErrorHint } from "../../src/platform-node/files/systemError.ts"
import { parseRun } from "../../src/telemetry/recordedRun.ts"
import { renderRunPage } from "../../src/telemetry/runPage.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "./command.ts"

export const DIAGRAM_HELP = `quorate diagram: makes a page that shows a recorded run

  quorate diagram RUN.json [-o FILE]
      RUN.json               a run that serializeRun, Simulation.check or the simulator wrote
      -o, --output FILE      the page (default RUN.html). It needs no other file and no network

Exit codes: 0 made, 1 not made, 2 not understood.
`

export const runDiagram = (args: ReadonlyArray<string>): CommandResult =>
  runCommand("diagram", () => {
    const { values, positionals } = readOptions(() =>
      parseArgs({
        args: [...args],
        allowPositionals: true,
        options: { output: { type: "string", short: "o" }, help: { type: "boolean" } }
      })
    )
    if (values.help === true) return { code: 0, stdout: DIAGRAM_HELP }
    const [file, another] = positionals
    if (file === undefined || another !== undefined) throw new CliError(2, "give one RUN.json")
    const { output = `${file.replace(/\.json$/, "")}.html` } = values
    const run = parseRun(withFileErrors(file, () => new TextDecoder().decode(readFileSync(file))))
    if (typeof run === "string") throw new CliError(1, `${file}: ${run}`)
    withFileErrors(output, () => writeFileSync(output, renderRunPage(run)))
    return { code: 0, stdout: `${output}\n` }
  })

const withFileErrors = <T>(file: string, use: () => T): T => {
  try {
    return use()
  } catch (error) {
    throw new CliError(1, `${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
  }
}
