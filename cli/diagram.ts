/** The `quorate diagram` command, which renders a recorded run as an HTML page. */
import { readFileSync, writeFileSync } from "node:fs"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { formatSystemError, getSystemErrorHint } from "../src/platform-node/files/systemError.ts"
import { parseRun } from "../src/telemetry/recordedRun.ts"
import { renderRunPage } from "../src/telemetry/runPage.ts"
import { toHandler } from "./shared/command.ts"
import { CommandError } from "./shared/errors.ts"
import { optional, stringArgument, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"

export const DIAGRAM = Command.make(
  "diagram",
  {
    file: stringArgument(
      "run",
      "A JSON file written by serializeRun, Simulation.check or the simulator"
    ),
    output: stringFlag("output", "FILE", "The HTML file to write (default: <run>.html)").pipe(
      Flag.withAlias("o"),
      optional
    )
  },
  toHandler(({ file, output = `${file.replace(/\.json$/, "")}.html` }) => {
    const run = parseRun(withFileErrors(file, () => new TextDecoder().decode(readFileSync(file))))
    if (typeof run === "string") throw new CommandError(`${file}: ${run}`)
    withFileErrors(output, () => writeFileSync(output, renderRunPage(run)))
    return { stdout: `${output}\n` }
  })
).pipe(
  withHelp({
    summary: "Render a recorded run as a self-contained HTML page.",
    examples: ["quorate diagram run.json -o run.html"]
  })
)

const withFileErrors = <T>(file: string, use: () => T): T => {
  try {
    return use()
  } catch (error) {
    throw new CommandError(`${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
  }
}
