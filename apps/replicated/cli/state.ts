/** The command `quorate state`. */
import { parseArgs } from "node:util"
import { type About, Role } from "../../../gen/replicated/v1/inspection_pb.ts"
import { errorText } from "../../../src/base/errorText.ts"
import { decodePlain } from "../../../src/base/plainData.ts"
import { Table } from "../../../src/base/Table.ts"
import { shown } from "../../../src/runtime/platform-node/CommandLine.ts"
import {
  type Ended,
  readOptions,
  runCommand,
  Stop
} from "../../../src/runtime/platform-node/command.ts"
import {
  environmentSecret,
  lookingTextOf
} from "../../../src/runtime/platform-node/keys/sharedSecret.ts"
import { NOT_OWNER } from "../inspection.ts"
import { columnsOf, csv, jsonOf, rowOf, textTable } from "./print.ts"
import { SOURCE_HELP, SOURCE_OPTIONS, Source } from "./source.ts"

const HELP = `quorate state: shows the state of a service, while it runs

  quorate state HOST:PORT                what there is, and how each instance is
  quorate state HOST:PORT jobs           the first entries of a part
  quorate state HOST:PORT jobs mail-7    one of them
  quorate state HOST:PORT --follow       each command that runs from now on, with its answer
  quorate state --make-key               prints a key that may only look
      HOST:PORT              the address of any instance, as in its list of nodes
      --all                  all entries of the part
      --json, --csv          all that was asked for, for programs
${SOURCE_HELP}
Whoever has the secret may do everything. Give others the key that may only look: it is made of the
secret, takes its place in their QUORATE_SECRET, and lasts as long as the secret does.

Exit codes: 0 shown, 1 not shown, 2 not understood.
`

const FLAG = { type: "boolean" } as const
const OPTIONS = {
  ...SOURCE_OPTIONS,
  "make-key": FLAG,
  all: FLAG,
  json: FLAG,
  csv: FLAG,
  follow: FLAG,
  help: FLAG
}

const ENTRIES_SHOWN = 20

export const state = (args: ReadonlyArray<string>): Ended | Promise<Ended> =>
  runCommand("state", async (): Promise<Ended> => {
    const { values, positionals } = readOptions(() =>
      parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: HELP }
    if (values["make-key"] === true) return makeKey()
    const [address, ...path] = positionals
    if (address === undefined) throw new Stop(2, "give HOST:PORT")
    const source = new Source(address, values)
    if (values.follow === true) return follow(source)
    if (values.json === true)
      return { code: 0, stdout: `${jsonOf(decodePlain((await source.show(path)).state), 2)}\n` }
    if (path.length === 0) return overview(source)
    const isWhole = values.all === true || values.csv === true
    const got = await source.show(path, isWhole ? undefined : ENTRIES_SHOWN)
    const part = decodePlain(got.state)
    const stderr = aboutOf(got.about)
    if (path.length > 1 || typeof part !== "object" || part === null)
      return { code: 0, stderr, stdout: `${jsonOf(part, 2)}\n` }
    const rows = Array.from(entriesOf(part), ([key, value]) => rowOf(key, value))
    const columns = columnsOf(rows)
    if (values.csv === true) return { code: 0, stdout: csv(columns, rows) }
    const left = Number(got.about.size) - rows.length
    const more = left > 0 ? `${left} more: --all shows them\n` : ""
    return { code: 0, stderr: more + stderr, stdout: textTable(columns, rows) }
  })

const entriesOf = (part: object): Iterable<readonly [string | number, unknown]> =>
  part instanceof Table || Array.isArray(part) ? part.entries() : Object.entries(part)

const makeKey = (): Ended => {
  const secret = environmentSecret()
  if (secret === undefined) throw new Stop(1, "set QUORATE_SECRET to the secret of the instances")
  try {
    return { code: 0, stdout: `${lookingTextOf(secret)}\n` }
  } catch (error) {
    throw new Stop(1, `QUORATE_SECRET: ${errorText(error)}`)
  }
}

const ROLES: { readonly [role: number]: string } = {
  [Role.FOLLOWS]: "follows",
  [Role.LEADS]: "leads",
  [Role.CUT_OFF]: "is cut off",
  [Role.RUNS_ALL]: "runs all commands"
}

/** Tells a person what he sees, beside the output. */
const aboutOf = ({ name, address, index, timeMs }: About): string =>
  `${shown(name)} at ${address}, after command ${index}, ${new Date(timeMs).toISOString()}\n`

const overview = async (source: Source): Promise<Ended> => {
  const { about } = await source.show([], 0)
  const parts = about.parts.map(({ name, size, value }) => ({
    part: name,
    entries: size === undefined ? undefined : Number(size),
    value: value.length > 0 ? decodePlain(value) : undefined
  }))
  const instances = await Promise.all(
    about.addresses.map(async (instance) => {
      try {
        const { role, index } = (await source.show([], 0, instance)).about
        return { instance, is: ROLES[role], command: Number(index) }
      } catch (stop) {
        const why = stop instanceof Stop ? stop.line : ""
        return { instance, is: why.includes(NOT_OWNER) ? "is not yours" : "does not answer" }
      }
    })
  )
  const group = textTable(["instance", "is", "command"], instances)
  const stdout = `${textTable(["part", "entries", "value"], parts)}\n${group}`
  return { code: 0, stderr: aboutOf(about), stdout }
}

const follow = async (source: Source): Promise<Ended> => {
  for await (const { index, command, answer } of source.follow()) {
    const what =
      command === "" ? "(commands are missing)" : `${shown(command)} ${jsonOf(decodePlain(answer))}`
    process.stdout.write(`${index} ${what}\n`)
  }
  return { code: 1, stderr: `quorate state: ${source.address} has ended\n` }
}
