/** The command `quorate remove`. */
import { parseArgs } from "node:util"
import { errorText } from "../../../src/base/errorMessage.ts"
import { httpControlPlane } from "../../replicated/crash/controlPlane.ts"
import { removeReplicas } from "../../replicated/crash/removeReplicas.ts"
import { type Ended, readOptions, runCommand, Stop } from "../command.ts"
import { dialWith, TLS_HELP, TLS_OPTIONS } from "../dialReplica.ts"
import { Source } from "./source.ts"

const HELP = `quorate remove: takes instances that you have stopped out of their group

  quorate remove HOST:PORT [HOST:PORT ...] --from HOST:PORT
      HOST:PORT              the addresses of those that go, as in the list of nodes
      --from HOST:PORT       the address of any instance that stays
${TLS_HELP}
Until then the group counts them among those of which more than half must run. One that starts
again joins the group again.

Exit codes: 0 removed, 1 not removed, 2 not understood.
`

export const remove = (args: ReadonlyArray<string>): Ended | Promise<Ended> =>
  runCommand("remove", async (): Promise<Ended> => {
    const text = { type: "string" } as const
    const options = { ...TLS_OPTIONS, from: text, help: { type: "boolean" } } as const
    const { values, positionals: leaving } = readOptions(() =>
      parseArgs({ args: [...args], options, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: HELP }
    const { from } = values
    if (from === undefined || leaving.length === 0)
      throw new Stop(2, "give each HOST:PORT that goes, and one that stays: --from HOST:PORT")
    const { addresses } = (await new Source(from, values).show([], 0)).about
    const dial = dialWith(values)
    const control = httpControlPlane(dial && { dial })
    const staying = await removeReplicas(addresses, leaving, control).catch((error) => {
      throw new Stop(1, errorText(error))
    })
    return { code: 0, stdout: `the group has ${staying.join(", ")}\n` }
  })
