/**
 * The `state` command, which inspects a running service. Data goes to standard output and
 * summaries go to standard error, so that the data can be piped to other programs.
 */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Option from "effect/Option"
import { Role, type StateInfo } from "../gen/replicated/v1/inspection_pb.ts"
import {
  AUTHENTICATION_HELP,
  booleanFlag,
  CommandError,
  formatSystemError,
  formatValue,
  printKey,
  stringArgument,
  TLS_FLAGS,
  toHandler,
  UsageError,
  withHelp
} from "../internal/cli.ts"
import { decodeState } from "../internal/pure.ts"
import { toJson, toJsonLines, toRows, withSpool } from "./exportState.ts"
import { formatJson, formatTable } from "./print.ts"
import { ENDPOINT_HELP, Inspector } from "./source.ts"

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
    ...TLS_FLAGS
  },
  toHandler(async ({ address, path, ...flags }) => {
    if (flags.readOnlyKey) return printKey("read-only")
    if (address === undefined) throw new UsageError("missing required argument: endpoint")
    const source = new Inspector(address, flags)
    if (flags.follow) return follow(source)
    if (flags.jsonl) return exportLines(source, path)
    if (flags.json) return source.stream({ path }, ({ state }) => printAll(toJson(state), ""))
    if (path.length === 0) return showOverview(source)
    const entriesMax = flags.all || flags.csv ? undefined : ENTRIES_SHOWN
    return source.stream({ path, entriesMax }, async ({ info, state }) => {
      const summary = formatSummary(info)
      if (path.length > 1 || info.size === undefined) return printAll(toJson(state), summary)
      if (entriesMax === undefined) {
        const text = withSpool(state, (read) => toRows(read, flags.csv ? "csv" : "table"))
        return printAll(text, flags.csv ? "" : summary)
      }
      // A few entries fit in memory, so the default view also works on a read-only file system.
      const pieces: Array<Uint8Array> = []
      for await (const piece of state) pieces.push(piece)
      const omitted = Number(info.size) - entriesMax
      const note = omitted > 0 ? `${omitted} more not shown; use --all or --jsonl\n` : ""
      return printAll(
        toRows(() => pieces, "table"),
        note + summary
      )
    })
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
      "quorate-replicated state 10.0.0.1:7100",
      "quorate-replicated state 10.0.0.1:7100 jobs mail-7",
      "quorate-replicated state 10.0.0.1:7100 jobs --jsonl | jq .value",
      "quorate-replicated state 10.0.0.1:7100 --follow"
    ]
  })
)

const exportLines = (source: Inspector, path: ReadonlyArray<string>) =>
  source.stream({ path }, async ({ info, state }) => {
    if (info.size === undefined)
      throw new CommandError(`${path.join(" ") || "the state"} is not a collection: use --json`)
    return printAll(toJsonLines(state), formatSummary(info))
  })

/** Prints the text, and returns the summary unless the reader has closed the pipe. */
const printAll = async (text: AsyncIterable<string>, summary: string) => {
  for await (const part of text) if (!(await print(part))) return {}
  return { stderr: summary }
}

/**
 * Writes to standard output, with backpressure. Returns false if the reader has closed the pipe.
 * @throws CommandError if the write fails for any other reason
 */
const print = async (text: string): Promise<boolean> => {
  const error = await new Promise<NodeJS.ErrnoException | null | undefined>((written) =>
    process.stdout.write(text, written)
  )
  if (error && error.code !== "EPIPE")
    throw new CommandError(`failed to write to standard output: ${formatSystemError(error)}`)
  return !error
}

const ROLES: { readonly [role: number]: string } = {
  [Role.FOLLOWER]: "follower",
  [Role.LEADER]: "leader",
  [Role.PARTITIONED]: "partitioned"
}

/** Describes which replica the snapshot came from, and at which index and time. */
const formatSummary = ({ name, address, index, timeMs }: StateInfo): string =>
  `${formatValue(name)} at ${address}, after command ${index}, ${new Date(timeMs).toISOString()}\n`

const showOverview = async (source: Inspector) => {
  const info = await source.describe()
  const parts = info.parts.map(({ name, size, value }) => ({
    field: name,
    entries: size === undefined ? undefined : Number(size),
    value: value.length > 0 ? decodeState(value) : undefined
  }))
  const replicas = await Promise.all(
    info.addresses.map(async (replica) => {
      try {
        const { role, index, version, programVersion } = await source.describe(replica)
        const pending =
          programVersion > version ? `${version} (${programVersion} pending)` : version
        return { replica, status: ROLES[role], index: Number(index), version: pending }
      } catch {
        return { replica, status: "unreachable", index: "unknown" }
      }
    })
  )
  const group = formatTable(["replica", "status", "index", "version"], replicas)
  const stdout = `${formatTable(["field", "entries", "value"], parts)}\n${group}`
  return { stderr: formatSummary(info), stdout }
}

const follow = async (source: Inspector) => {
  for await (const { index, command, result } of source.follow()) {
    const description =
      command === ""
        ? "(some commands were skipped)"
        : `${formatValue(command)} ${formatJson(decodeState(result))}`
    if (!(await print(`${index} ${description}\n`))) return {}
  }
  throw new CommandError(`${source.address} closed the stream`)
}
