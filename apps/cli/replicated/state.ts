/** The command `quorate state`. */
import { parseArgs } from "node:util"
import { Role, type StateInfo } from "../../../gen/replicated/v1/inspection_pb.ts"
import { getErrorMessage } from "../../../src/base/errorMessage.ts"
import { formatValue } from "../../../src/platform-node/CommandLine.ts"
import {
  formatSystemError,
  getSystemErrorCode
} from "../../../src/platform-node/files/systemError.ts"
import {
  formatReadOnlyKey,
  readSecretFromEnv
} from "../../../src/platform-node/keys/sharedSecret.ts"
import { decodeState, EntryDecoder } from "../../../src/state/stateCodec.ts"
import { Table } from "../../../src/state/Table.ts"
import { NOT_OWNER } from "../../replicated/inspection.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "../command.ts"
import { formatCsv, formatJson, formatJsonLines, formatTable, getColumns, toRow } from "./print.ts"
import { Inspector, SOURCE_HELP, SOURCE_OPTIONS } from "./source.ts"

const HELP = `quorate state: shows the state of a service, while it runs

  quorate state HOST:PORT                what there is, and how each instance is
  quorate state HOST:PORT jobs           the first entries of a part
  quorate state HOST:PORT jobs mail-7    one of them
  quorate state HOST:PORT jobs --jsonl   stream a collection as JSON Lines, for jq or DuckDB
  quorate state HOST:PORT --follow       each command that runs from now on, with its answer
  quorate state --read-only-key               prints a key that may only look
      HOST:PORT              the address of any instance, as in its list of nodes
      --all                  all entries of the part
      --json, --csv          all that was asked for, for programs
      --jsonl                print {"key":…,"value":…} for each entry of a table, array or object,
                             from one consistent snapshot and without loading it into memory
${SOURCE_HELP}
Whoever has the secret may do everything. Give others the key that may only look: it is made of the
secret, takes its place in their QUORATE_SECRET, and lasts as long as the secret does.

Exit codes: 0 shown, 1 not shown, 2 not understood.
`

const FLAG = { type: "boolean" } as const
const OPTIONS = {
  ...SOURCE_OPTIONS,
  "read-only-key": FLAG,
  all: FLAG,
  json: FLAG,
  jsonl: FLAG,
  csv: FLAG,
  follow: FLAG,
  help: FLAG
}

const ENTRIES_SHOWN = 20

export const state = (args: ReadonlyArray<string>): CommandResult | Promise<CommandResult> =>
  runCommand("state", async (): Promise<CommandResult> => {
    const { values, positionals } = readOptions(() =>
      parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: HELP }
    if (values["read-only-key"] === true) return makeKey()
    const [address, ...path] = positionals
    if (address === undefined) throw new CliError(2, "give HOST:PORT")
    const source = new Inspector(address, values)
    if (values.follow === true) return follow(source)
    if (values.jsonl === true) return exportLines(source, path)
    if (values.json === true)
      return { code: 0, stdout: `${formatJson(decodeState((await source.show(path)).state), 2)}\n` }
    if (path.length === 0) return showOverview(source)
    const isWhole = values.all === true || values.csv === true
    const got = await source.show(path, isWhole ? undefined : ENTRIES_SHOWN)
    const part = decodeState(got.state)
    const stderr = formatSummary(got.about)
    if (path.length > 1 || typeof part !== "object" || part === null)
      return { code: 0, stderr, stdout: `${formatJson(part, 2)}\n` }
    const rows = Array.from(getEntries(part), ([key, value]) => toRow(key, value))
    const columns = getColumns(rows)
    if (values.csv === true) return { code: 0, stdout: formatCsv(columns, rows) }
    const left = Number(got.about.size) - rows.length
    const more = left > 0 ? `${left} more: use --all or --jsonl\n` : ""
    return { code: 0, stderr: more + stderr, stdout: formatTable(columns, rows) }
  })

const exportLines = (source: Inspector, path: ReadonlyArray<string>): Promise<CommandResult> =>
  source.stream({ path }, async ({ about, state }) => {
    if (about.size === undefined)
      throw new CliError(1, `${path.join(" ") || "the state"} is not a collection: use --json`)
    const decoder = new EntryDecoder()
    for await (const piece of state)
      if (!(await print(formatJsonLines(decoder.push(piece))))) return { code: 0 }
    await print(formatJsonLines(decoder.end()))
    return { code: 0, stderr: formatSummary(about) }
  })

/**
 * Writes to standard output, with backpressure. Returns false if the reader has closed the pipe.
 * @throws Stop if the write fails for any other reason
 */
const print = async (text: string): Promise<boolean> => {
  const error = await new Promise((written) => process.stdout.write(text, written))
  if (error && getSystemErrorCode(error) !== "EPIPE")
    throw new CliError(1, `failed to write to standard output: ${formatSystemError(error)}`)
  return !error
}

const getEntries = (part: object): Iterable<readonly [string | number, unknown]> =>
  part instanceof Table || Array.isArray(part) ? part.entries() : Object.entries(part)

const makeKey = (): CommandResult => {
  const secret = readSecretFromEnv()
  if (secret === undefined)
    throw new CliError(1, "set QUORATE_SECRET to the secret of the instances")
  try {
    return { code: 0, stdout: `${formatReadOnlyKey(secret)}\n` }
  } catch (error) {
    throw new CliError(1, `QUORATE_SECRET: ${getErrorMessage(error)}`)
  }
}

const ROLES: { readonly [role: number]: string } = {
  [Role.FOLLOWER]: "follows",
  [Role.LEADER]: "leads",
  [Role.PARTITIONED]: "is cut off",
  [Role.BYZANTINE_MODE]: "runs all commands"
}

/** Tells a person what he sees, beside the output. */
const formatSummary = ({ name, address, index, timeMs }: StateInfo): string =>
  `${formatValue(name)} at ${address}, after command ${index}, ${new Date(timeMs).toISOString()}\n`

const showOverview = async (source: Inspector): Promise<CommandResult> => {
  const { about } = await source.show([], 0)
  const parts = about.parts.map(({ name, size, value }) => ({
    part: name,
    entries: size === undefined ? undefined : Number(size),
    value: value.length > 0 ? decodeState(value) : undefined
  }))
  const instances = await Promise.all(
    about.addresses.map(async (instance) => {
      try {
        const { role, index } = (await source.show([], 0, instance)).about
        return { instance, is: ROLES[role], command: Number(index) }
      } catch (stop) {
        const why = stop instanceof CliError ? stop.message : ""
        const is = why.includes(NOT_OWNER) ? "is not yours" : "does not answer"
        return { instance, is, command: "unknown" }
      }
    })
  )
  const group = formatTable(["instance", "is", "command"], instances)
  const stdout = `${formatTable(["part", "entries", "value"], parts)}\n${group}`
  return { code: 0, stderr: formatSummary(about), stdout }
}

const follow = async (source: Inspector): Promise<CommandResult> => {
  for await (const { index, command, result } of source.follow()) {
    const what =
      command === ""
        ? "(commands are missing)"
        : `${formatValue(command)} ${formatJson(decodeState(result))}`
    if (!(await print(`${index} ${what}\n`))) return { code: 0 }
  }
  return { code: 1, stderr: `quorate state: ${source.address} has ended\n` }
}
