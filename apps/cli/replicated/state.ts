/**
 * The `quorate state` command, which inspects a running service. Data goes to standard output and
 * summaries go to standard error, so that the data can be piped to other programs.
 */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Option from "effect/Option"
import { Role, type StateInfo } from "../../../gen/replicated/v1/inspection_pb.ts"
import { formatValue } from "../../../src/platform-node/CommandLine.ts"
import {
  formatSystemError,
  getSystemErrorCode
} from "../../../src/platform-node/files/systemError.ts"
import { decodeState, EntryDecoder } from "../../../src/state/stateCodec.ts"
import { Table } from "../../../src/state/Table.ts"
import { CommandError, UsageError } from "../../lib/errors.ts"
import { booleanFlag, stringArgument } from "../../lib/flags.ts"
import { withHelp } from "../../lib/help.ts"
import { NOT_OWNER } from "../../replicated/inspection.ts"
import { type Output, toHandler } from "../command.ts"
import { AUTHENTICATION_HELP, ENDPOINT_HELP } from "../dialReplica.ts"
import { printKey } from "./clientKey.ts"
import { formatCsv, formatJson, formatJsonLines, formatTable, getColumns, toRow } from "./print.ts"
import { Inspector, SOURCE_FLAGS } from "./source.ts"

const ENTRIES_SHOWN = 20

export const STATE = Command.make(
  "state",
  {
    address: stringArgument("endpoint", ENDPOINT_HELP).pipe(
      Argument.optional,
      Argument.map(Option.getOrUndefined)
    ),
    path: stringArgument("path", "A field of the state, followed by keys within it").pipe(
      Argument.atLeast(0)
    ),
    all: booleanFlag("all", `Print all entries instead of the first ${ENTRIES_SHOWN}`),
    json: booleanFlag("json", "Print the selected state as JSON"),
    csv: booleanFlag("csv", "Print all entries as CSV"),
    jsonl: booleanFlag("jsonl", "Stream a collection as JSON Lines, from one consistent snapshot"),
    follow: booleanFlag("follow", "Print each command and its result as it executes"),
    readOnlyKey: booleanFlag("read-only-key", "Print a read-only key derived from QUORATE_SECRET"),
    ...SOURCE_FLAGS
  },
  toHandler(async ({ address, path, ...flags }): Promise<Output> => {
    if (flags.readOnlyKey) return printKey("read-only")
    if (address === undefined) throw new UsageError("missing required argument: endpoint")
    const source = new Inspector(address, flags)
    if (flags.follow) return follow(source)
    if (flags.jsonl) return exportLines(source, path)
    if (flags.json)
      return { stdout: `${formatJson(decodeState((await source.show(path)).state), 2)}\n` }
    if (path.length === 0) return showOverview(source)
    const isWhole = flags.all || flags.csv
    const snapshot = await source.show(path, isWhole ? undefined : ENTRIES_SHOWN)
    const part = decodeState(snapshot.state)
    const stderr = formatSummary(snapshot.info)
    if (path.length > 1 || typeof part !== "object" || part === null || part instanceof Date)
      return { stderr, stdout: `${formatJson(part, 2)}\n` }
    const rows = Array.from(getEntries(part), ([key, value]) => toRow(key, value))
    const columns = getColumns(rows)
    if (flags.csv) return { stdout: formatCsv(columns, rows) }
    const omittedCount = Number(snapshot.info.size) - rows.length
    const omittedNote =
      omittedCount > 0 ? `${omittedCount} more not shown; use --all or --jsonl\n` : ""
    return { stderr: omittedNote + stderr, stdout: formatTable(columns, rows) }
  })
).pipe(
  withHelp({
    summary: "Inspect the state of a running replicated service.",
    details: `Without a path, lists the state's fields and each replica's status and active
version. A pending version is deployed on that replica, but has not been finalized.

${AUTHENTICATION_HELP}

The secret grants full access. To grant read-only access, share the output of --read-only-key,
which works as a value of QUORATE_SECRET until the secret changes.`,
    examples: [
      "quorate state 10.0.0.1:7100",
      "quorate state 10.0.0.1:7100 jobs mail-7",
      "quorate state 10.0.0.1:7100 jobs --jsonl | jq .value",
      "quorate state 10.0.0.1:7100 --follow"
    ]
  })
)

const exportLines = (source: Inspector, path: ReadonlyArray<string>): Promise<Output> =>
  source.stream({ path }, async ({ info, state }) => {
    if (info.size === undefined)
      throw new CommandError(`${path.join(" ") || "the state"} is not a collection: use --json`)
    const decoder = new EntryDecoder()
    for await (const piece of state)
      if (!(await print(formatJsonLines(decoder.push(piece))))) return {}
    await print(formatJsonLines(decoder.end()))
    return { stderr: formatSummary(info) }
  })

/**
 * Writes to standard output, with backpressure. Returns false if the reader has closed the pipe.
 * @throws CommandError if the write fails for any other reason
 */
const print = async (text: string): Promise<boolean> => {
  const error = await new Promise((written) => process.stdout.write(text, written))
  if (error && getSystemErrorCode(error) !== "EPIPE")
    throw new CommandError(`failed to write to standard output: ${formatSystemError(error)}`)
  return !error
}

const getEntries = (part: object): Iterable<readonly [string | number, unknown]> =>
  part instanceof Table || Array.isArray(part) ? part.entries() : Object.entries(part)

const ROLES: { readonly [role: number]: string } = {
  [Role.FOLLOWER]: "follower",
  [Role.LEADER]: "leader",
  [Role.PARTITIONED]: "partitioned",
  [Role.BYZANTINE_MODE]: "active"
}

/** Describes which replica the snapshot came from, and at which index and time. */
const formatSummary = ({ name, address, index, timeMs }: StateInfo): string =>
  `${formatValue(name)} at ${address}, after command ${index}, ${new Date(timeMs).toISOString()}\n`

const showOverview = async (source: Inspector): Promise<Output> => {
  const { info } = await source.show([], 0)
  const parts = info.parts.map(({ name, size, value }) => ({
    field: name,
    entries: size === undefined ? undefined : Number(size),
    value: value.length > 0 ? decodeState(value) : undefined
  }))
  const replicas = await Promise.all(
    info.addresses.map(async (replica) => {
      try {
        const { role, index, version, programVersion } = (await source.show([], 0, replica)).info
        const pending =
          programVersion > version ? `${version} (${programVersion} pending)` : version
        return { replica, status: ROLES[role], index: Number(index), version: pending }
      } catch (error) {
        const reason = error instanceof CommandError ? error.message : ""
        const status = reason.includes(NOT_OWNER) ? "access denied" : "unreachable"
        return { replica, status, index: "unknown" }
      }
    })
  )
  const group = formatTable(["replica", "status", "index", "version"], replicas)
  const stdout = `${formatTable(["field", "entries", "value"], parts)}\n${group}`
  return { stderr: formatSummary(info), stdout }
}

const follow = async (source: Inspector): Promise<Output> => {
  for await (const { index, command, result } of source.follow()) {
    const description =
      command === ""
        ? "(some commands were skipped)"
        : `${formatValue(command)} ${formatJson(decodeState(result))}`
    if (!(await print(`${index} ${description}\n`))) return {}
  }
  throw new CommandError(`${source.address} closed the stream`)
}
