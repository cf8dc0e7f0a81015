#!/usr/bin/env node
/** The command `quorate`. */
import { VERSION } from "../../src/base/version.ts"
import { hasInvalidUtf8 } from "../../src/platform-node/files/readText.ts"
import { ignoreStdioErrors } from "../../src/runtime/telemetry/stdio.ts"
import type { CommandResult } from "./command.ts"
import { runDebug } from "./debug.ts"
import { runDiagram } from "./diagram.ts"
import { runKeygen } from "./keygen.ts"
import { runRecover } from "./recover.ts"

const HELP = `quorate keygen     makes keys of nodes with their group file, or one key
quorate diagram    makes a page that shows a recorded run
quorate bootstrap      begins a new group of quorate/replicated
quorate remove     takes stopped instances out of such a group
quorate state      shows the state of a service with quorate/replicated
quorate backup     writes it to a file
quorate restore    makes a data folder of that file
quorate recover    lets a group go on after most members are lost
quorate debug      prints what a node can tell about itself, for a report of a bug
quorate --version  prints the version
quorate --help     prints this

Each command has a --help of its own.
`

const run = ([command, ...args]: ReadonlyArray<string>): CommandResult | Promise<CommandResult> => {
  const altered = process.argv.find(hasInvalidUtf8)
  if (altered !== undefined) return { code: 2, stderr: `quorate: ${altered} is no UTF-8\n` }
  if (command === "keygen") return runKeygen(args)
  if (command === "diagram") return runDiagram(args)
  if (command === "bootstrap")
    return import("./replicated/bootstrap.ts").then(({ bootstrap }) => bootstrap(args))
  if (command === "recover") return runRecover(args)
  if (command === "debug") return runDebug(args)
  if (command === "remove")
    return import("./replicated/remove.ts").then(({ remove }) => remove(args))
  if (command === "state") return import("./replicated/state.ts").then(({ state }) => state(args))
  if (command === "backup" || command === "restore")
    return import("./replicated/backup.ts").then((made) => made[command](args))
  if (command === "--help" || command === "-h") return { code: 0, stdout: HELP }
  if (command === "--version") return { code: 0, stdout: `quorate v${VERSION}\n` }
  const what = command === undefined ? "give a command" : `there is no command ${command}`
  return { code: 2, stderr: `quorate: ${what}; see quorate --help\n` }
}

ignoreStdioErrors()
const { code, stdout = "", stderr = "" } = await run(process.argv.slice(2))
process.stdout.write(stdout)
process.stderr.write(stderr)
process.exitCode = code
