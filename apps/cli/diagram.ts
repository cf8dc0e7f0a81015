/** The command `quorate diagram`: makes a page that shows a recorded run. */
import { readFileSync, writeFileSync } from "node:fs"
import { parseArgs } from "node:util"
import { systemErrorRemedy, systemErrorText } from "../../src/platform-node/files/systemError.ts"
import { parseRun } from "../../src/telemetry/recordedRun.ts"
import { runPage } from "../../src/telemetry/runPage.ts"
import { type Ended, readOptions, runCommand, Stop } from "./command.ts"

export const DIAGRAM_HELP = `quorate diagram: makes a page that shows a recorded run

  quorate diagram RUN.json [-o FILE]
      RUN.json               a run that runJson, Simulation.check or the simulator wrote
      -o, --output FILE      the page (default RUN.html). It needs no other file and no network

Exit codes: 0 made, 1 not made, 2 not understood.
`

export const diagram = (args: ReadonlyArray<string>): Ended =>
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
    if (file === undefined || another !== undefined) throw new Stop(2, "give one RUN.json")
    const { output = `${file.replace(/\.json$/, "")}.html` } = values
    const run = parseRun(tried(file, () => new TextDecoder().decode(readFileSync(file))))
    if (typeof run === "string") throw new Stop(1, `${file}: ${run}`)
    tried(output, () => writeFileSync(output, runPage(run)))
    return { code: 0, stdout: `${output}\n` }
  })

const tried = <T>(file: string, use: () => T): T => {
  try {
    return use()
  } catch (error) {
    throw new Stop(1, `${file}: ${systemErrorText(error)}; ${systemErrorRemedy(error)}`)
  }
}
