/** The command `quorate debug`. */

import { readDebug } from "../../src/platform-node/readDebug.ts"
import type { CommandResult } from "./command.ts"

const HELP = `quorate debug: prints what a node can tell about itself, for a report of a bug

  quorate debug HOST:PORT > debug.txt
      HOST:PORT              where the node has its metrics; a port alone is one of this machine

Run it on the machine of the node. It prints versions, the group, the last lines of the log, and the
metrics. Keys, passwords and the data of the application are not among them.

Exit codes: 0 done, 1 the node does not answer, 2 not understood.
`

export const runDebug = async (args: ReadonlyArray<string>): Promise<CommandResult> => {
  const [address, another] = args
  if (address === "--help") return { code: 0, stdout: HELP }
  if (address === undefined || another !== undefined)
    return { code: 2, stderr: "quorate debug: give one HOST:PORT; see quorate debug --help\n" }
  return readDebug(address).then(
    (stdout): CommandResult => ({ code: 0, stdout }),
    ({ message }) => ({ code: 1, stderr: `quorate debug: ${message}\n` })
  )
}
