/** The command `quorate remove`. */
import { parseArgs } from "node:util"
import { getErrorMessage } from "../../../src/base/errorMessage.ts"
import { makeHttpControlPlane } from "../../replicated/crash/controlPlane.ts"
import { removeReplicas } from "../../replicated/crash/removeReplicas.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "../command.ts"
import { resolveDialTls, TLS_HELP, TLS_OPTIONS } from "../dialReplica.ts"
import { Inspector } from "./source.ts"

const HELP = `quorate remove: takes instances that you have stopped out of their group

  quorate remove HOST:PORT [HOST:PORT ...] --endpoint HOST:PORT
      HOST:PORT              the addresses of those that go, as in the list of nodes
      --endpoint HOST:PORT       the address of any instance that stays
${TLS_HELP}
Until then the group counts them among those of which more than half must run. One that starts
again joins the group again.

Exit codes: 0 removed, 1 not removed, 2 not understood.
`

export const remove = (args: ReadonlyArray<string>): CommandResult | Promise<CommandResult> =>
  runCommand("remove", async (): Promise<CommandResult> => {
    const text = { type: "string" } as const
    const options = { ...TLS_OPTIONS, endpoint: text, help: { type: "boolean" } } as const
    const { values, positionals: leaving } = readOptions(() =>
      parseArgs({ args: [...args], options, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: HELP }
    const { endpoint } = values
    if (endpoint === undefined || leaving.length === 0)
      throw new CliError(
        2,
        "give each HOST:PORT that goes, and one that stays: --endpoint HOST:PORT"
      )
    const { addresses } = (await new Inspector(endpoint, values).show([], 0)).about
    const dial = resolveDialTls(values)
    const control = makeHttpControlPlane(dial && { dial })
    const staying = await removeReplicas(addresses, leaving, control).catch((error) => {
      throw new CliError(1, getErrorMessage(error))
    })
    return { code: 0, stdout: `the group has ${staying.join(", ")}\n` }
  })
