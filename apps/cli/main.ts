#!/usr/bin/env node
/** The command `quorate`. */
import { VERSION } from "../../src/base/version.ts"
import { isAltered } from "../../src/platform-node/files/readText.ts"
import { outliveReaders } from "../../src/runtime/telemetry/stdio.ts"
import type { Ended } from "./command.ts"
import { debug } from "./debug.ts"
import { diagram } from "./diagram.ts"
import { keygen } from "./keygen.ts"
import { recover } from "./recover.ts"

const HELP = `quorate keygen     makes keys of nodes with their group file, or one key
quorate diagram    makes a page that shows a recorded run
quorate begin      begins a new group of quorate/replicated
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

const run = ([command, ...args]: ReadonlyArray<string>): Ended | Promise<Ended> => {
  const altered = process.argv.find(isAltered)
  if (altered !== undefined) return { code: 2, stderr: `quorate: ${altered} is no UTF-8\n` }
  if (command === "keygen") return keygen(args)
  if (command === "diagram") return diagram(args)
  if (command === "begin")
    return import("./replicated/bootstrap.ts").then(({ begin }) => begin(args))
  if (command === "recover") return recover(args)
  if (command === "debug") return debug(args)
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

outliveReaders()
const { code, stdout = "", stderr = "" } = await run(process.argv.slice(2))
process.stdout.write(stdout)
process.stderr.write(stderr)
process.exitCode = code
