/** Parses and validates the command line of `npm run bench`, and formats its help. */
import { existsSync } from "node:fs"
import { parseArgs } from "node:util"
import { DATA_ROOTS } from "./cluster.ts"
import { BASELINE_RUNS, COMPARISONS } from "./comparisons.ts"
import { NAMESPACES, readHosts } from "./hosts.ts"
import { BENCH_NAMES, isFile, loadBench } from "./registry.ts"
import { readSites } from "./sites.ts"
import type { Bench, Fault, Points, SecurityLevel, Settings, TransportKind } from "./types.ts"

const SECONDS = 5
/** V8 fully optimizes a function only after a few thousand calls. */
const WARMUP_SECONDS = 10
const VIRTUAL_WARMUP_SECONDS = 1
const INFLIGHT_MAX = 32_768
const PAYLOAD_BYTES_MAX = 1_000_000
const NODES_MAX = 1024

/** An invalid command line. The program prints the message and exits with code 2. */
export class UsageError extends Error {}

export interface Command {
  /** The benchmarks, in execution order. */
  readonly runs: ReadonlyArray<{ readonly bench: Bench; readonly points: Points }>
  readonly compare: boolean
  /** The number of times that each benchmark of a comparison is started and measured. */
  readonly rounds: number
  readonly json: boolean
  readonly profileFolder: string | undefined
  /** The file that saves results so that an interrupted command can resume (`--keep`). */
  readonly resultsFile: string | undefined
}

const OPTIONS = {
  nodes: { type: "string" },
  inflight: { type: "string" },
  seconds: { type: "string" },
  warmup: { type: "string" },
  payload: { type: "string" },
  pairs: { type: "string" },
  logs: { type: "string" },
  keep: { type: "string" },
  rate: { type: "string" },
  transport: { type: "string" },
  security: { type: "string" },
  fault: { type: "string" },
  hedge: { type: "string" },
  clients: { type: "string" },
  sites: { type: "string" },
  site: { type: "string" },
  hosts: { type: "string" },
  virtual: { type: "boolean", default: false },
  timeout: { type: "string" },
  profile: { type: "string" },
  json: { type: "boolean", default: false },
  help: { type: "boolean", short: "h", default: false }
} as const

type Values = ReturnType<typeof parse>["values"]
const parse = (args: ReadonlyArray<string>) => {
  try {
    return parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  } catch (error) {
    // Keep only the first sentence. The rest explains arguments that begin with a dash.
    const sentence = (error as Error).message.split(/\.\s/)[0]!
    throw new UsageError(sentence[0]!.toLowerCase() + sentence.slice(1))
  }
}

const BASELINES_COMMAND = "baselines"

/**
 * Returns one command, or one per workload for `baselines`, or none for `--help`.
 *
 * @throws UsageError
 */
export const readCommands = async (
  args: ReadonlyArray<string>
): Promise<ReadonlyArray<Command>> => {
  const options = args.filter((arg) => arg !== BASELINES_COMMAND)
  const rows = options.length < args.length ? BASELINE_RUNS : [[]]
  const commands = await Promise.all(rows.map((row) => readCommand([...options, ...row])))
  return commands.filter((command) => command !== undefined)
}

/** Returns `undefined` for `--help`. @throws UsageError */
export const readCommand = async (args: ReadonlyArray<string>): Promise<Command | undefined> => {
  const { values, positionals } = parse(args)
  if (values.help) return undefined
  const [name, ...extraArgs] = positionals
  const commands = [...BENCH_NAMES, ...Object.keys(COMPARISONS), BASELINES_COMMAND]
  const known = `expected a file or one of ${commands.join(", ")}`
  if (name === undefined) throw new UsageError(`missing benchmark name: ${known}`)
  if (extraArgs.length > 0)
    throw new UsageError(`too many arguments "${positionals.join(" ")}": expected one benchmark`)
  const comparison = COMPARISONS[name]
  const compare = comparison !== undefined
  if (!compare && !BENCH_NAMES.includes(name) && !(isFile(name) && existsSync(name)))
    throw new UsageError(`unknown benchmark "${name}": ${known}`)
  if (compare && (values.transport ?? values.security) !== undefined) {
    const option = values.transport === undefined ? "--security" : "--transport"
    throw new UsageError(
      `${name} does not support ${option}: a comparison sets it for each benchmark`
    )
  }
  if (!compare && values.pairs !== undefined)
    throw new UsageError(`${name} does not support --pairs, which applies only to comparisons`)
  const listed = expandLists(values)
  if (listed.length > 1 && (values.fault ?? values.profile) !== undefined)
    throw new UsageError("a list of values cannot be combined with --fault or --profile")
  if (values.site !== undefined && values.sites === undefined)
    throw new UsageError("--site requires --sites FILE")
  const runs = await Promise.all(
    (comparison?.runs ?? [{ bench: name }]).map(async ({ bench: benchName, ...presets }) => {
      const bench = await loadBench(benchName)
      // An explicit option overrides a preset.
      const retainedPresets = Object.fromEntries(
        Object.entries(presets).filter(([setting]) => !(setting in values))
      )
      const [first, ...rest] = listed.map((it) => ({
        ...parseSettings(benchName, bench, it),
        ...retainedPresets
      }))
      return { bench, points: [first!, ...rest] as const }
    })
  )
  return {
    runs,
    compare,
    rounds: parseInteger("pairs", values.pairs, 1, 1000) ?? 1,
    json: values.json,
    profileFolder: values.profile,
    resultsFile: values.keep
  }
}

/** Expands lists such as `--inflight 1,16,64` into one set of options per combination. */
const expandLists = (values: Values): ReadonlyArray<Values> =>
  (["inflight", "rate", "site"] as const).reduce(
    (points, option) =>
      points.flatMap((it) => it[option]?.split(",").map((one) => ({ ...it, [option]: one })) ?? it),
    [values]
  )

/** @throws UsageError if the benchmark does not support the requested network options */
const checkNetwork = (name: string, bench: Bench, values: Values, nodes: number): void => {
  const { virtual, hosts, sites, fault, profile } = values
  const refuse = (reason: string): never => {
    throw new UsageError(reason)
  }
  const needsHosts = bench.kind === "local" && bench.needsHosts === true
  if (virtual && (bench.kind === "local" || bench.virtual === undefined))
    refuse(`${name} does not support --virtual`)
  if (virtual && (hosts !== undefined || fault === "pause"))
    refuse("--virtual cannot be combined with --hosts or --fault pause")
  if (needsHosts && hosts === undefined)
    refuse(`${name} requires --hosts FILE or --hosts ${NAMESPACES}`)
  if (bench.kind === "local" && !needsHosts && (hosts ?? sites) !== undefined)
    refuse(`${name} does not support --sites or --hosts`)
  if (!needsHosts && hosts !== undefined && (sites ?? profile) !== undefined)
    refuse("--hosts cannot be combined with --sites or --profile")
  if (hosts !== undefined && hosts !== NAMESPACES) withUsageError(() => readHosts(hosts, nodes))
}

const parseSettings = (name: string, bench: Bench, values: Values): Settings => {
  const { sites, site, hosts, virtual, timeout } = values
  const nodes = parseInteger("nodes", values.nodes, 1, NODES_MAX) ?? bench.nodes
  checkNetwork(name, bench, values, nodes)
  const warmup = virtual ? VIRTUAL_WARMUP_SECONDS : (bench.warmupSeconds ?? WARMUP_SECONDS)
  return {
    bench: name,
    transport: parseTransport(name, bench, values.transport),
    security: parseSecurity(name, bench, values.security),
    nodes,
    inflight: parseInteger("inflight", values.inflight, 1, INFLIGHT_MAX) ?? bench.inflight,
    ratePerSec: parseInteger("rate", values.rate, 1, 10_000_000),
    seconds: parseSeconds("seconds", values.seconds, SECONDS),
    warmupSeconds: parseSeconds("warmup", values.warmup, warmup),
    payloadBytes:
      parseInteger("payload", values.payload, 0, PAYLOAD_BYTES_MAX) ?? bench.payloadBytes,
    logs: parseLogs(values.logs),
    ...(values.fault !== undefined && { fault: parseFault(name, bench, values.fault) }),
    ...(values.hedge !== undefined && { hedgeMs: parseInteger("hedge", values.hedge, 0, 60_000)! }),
    clients: parseInteger("clients", values.clients, 1, INFLIGHT_MAX) ?? 1,
    ...(sites !== undefined && { sites: withUsageError(() => readSites(sites, site)) }),
    ...(hosts !== undefined && { hosts }),
    ...(virtual && { isVirtual: true }),
    ...(timeout !== undefined && { timeoutMs: parseInteger("timeout", timeout, 1, 10_000)! })
  }
}

const parseLogs = (given: string | undefined): Settings["logs"] => {
  const hasMemory = existsSync(DATA_ROOTS.memory)
  if (given === "disk" || (given === undefined && !hasMemory)) return "disk"
  if (given !== undefined && given !== "memory")
    throw new UsageError(`invalid --logs "${given}": expected memory or disk`)
  if (!hasMemory)
    throw new UsageError(`--logs memory requires ${DATA_ROOTS.memory}: use --logs disk`)
  return "memory"
}

/** Reports any failure to read an input file as a usage error. */
const withUsageError = <A>(read: () => A): A => {
  try {
    return read()
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
}

const parseTransport = (name: string, bench: Bench, given: string | undefined): TransportKind => {
  const transport = bench.transports.find((each) => each === (given ?? bench.transports[0]))
  if (transport !== undefined) return transport
  throw new UsageError(
    `invalid --transport "${given}" for ${name}: expected ${bench.transports.join(" or ")}`
  )
}

const parseFault = (name: string, bench: Bench, given: string): Fault => {
  const { faults: known = bench.kind === "cluster" ? (["crash", "pause"] as const) : [] } = bench
  const fault = known.find((each) => each === given)
  if (fault !== undefined) return fault
  if (known.length === 0) throw new UsageError(`${name} does not support --fault`)
  throw new UsageError(`invalid --fault "${given}" for ${name}: expected ${known.join(" or ")}`)
}

const parseSecurity = (name: string, bench: Bench, given: string | undefined): SecurityLevel => {
  const known = bench.security ?? ["plaintext"]
  const security = known.find((each) => each === (given ?? known[0]))
  if (security !== undefined) return security
  throw new UsageError(`invalid --security "${given}" for ${name}: expected ${known.join(" or ")}`)
}

const parseInteger = (
  option: string,
  given: string | undefined,
  min: number,
  max: number
): number | undefined => {
  if (given === undefined) return undefined
  const value = Number(given)
  if (given.trim() !== "" && Number.isSafeInteger(value) && value >= min && value <= max) {
    return value
  }
  throw new UsageError(`invalid --${option} "${given}": expected an integer from ${min} to ${max}`)
}

const parseSeconds = (
  option: string,
  given: string | undefined,
  defaultSeconds: number
): number => {
  const value = given === undefined ? defaultSeconds : Number(given)
  if (given?.trim() !== "" && value > 0 && value <= 3600) return value
  throw new UsageError(`invalid --${option} "${given}": expected seconds above 0 and at most 3600`)
}

export const formatHelp = async (): Promise<string> => {
  const names = await Promise.all(
    BENCH_NAMES.map(async (name) => {
      const { description, nodes, inflight, payloadBytes, transports } = await loadBench(name)
      const defaults = `--nodes ${nodes} --inflight ${inflight} --payload ${payloadBytes}`
      const choice = transports.length > 1 ? `. Transports: ${transports.join(", ")}` : ""
      return `  ${name.padEnd(18)} ${description}\n${" ".repeat(23)}Defaults: ${defaults}${choice}`
    })
  )
  const comparisons = Object.entries(COMPARISONS)
    .map(([name, { description }]) => `  ${name.padEnd(18)} ${description}`)
    .join("\n")
  return `Usage: npm run bench -- NAME [options]

Run a benchmark, with each node and the client in a separate process. NAME is a benchmark, a
comparison, or a file that defines your own benchmark, such as examples/tendermint/bench.ts.

Benchmarks:
${names.join("\n")}

Comparisons (interleaved runs that report the ratio of the first benchmark to each of the others):
${comparisons}
  ${BASELINES_COMMAND.padEnd(18)} Table of comparisons with etcd and Gorums, with default settings

Options:
  --nodes N         Number of nodes (default: set per benchmark)
  --inflight N      Number of operations in flight, in a closed loop (default: set per benchmark)
  --rate N          Start N operations per second, in an open loop (default: closed loop)
  --payload BYTES   Size of each request's payload (default: set per benchmark)
  --pairs N         Number of rounds in a comparison, in alternating order. Reports medians, with
                    confidence intervals for 6 or more rounds (default: 1)
  --keep FILE       Save results to FILE and reuse those of the same commit, so that an interrupted
                    command can resume
  --seconds S       Duration of the measurement (default: ${SECONDS})
  --warmup S        Minimum warm-up time (default: ${WARMUP_SECONDS}, or set per benchmark).
                    The warm-up continues for up to 6 times as long, until the throughput of its
                    last two quarters is within 5%. Otherwise the result is marked "Not warm"
  --logs WHERE      Location of the data directories: memory (${DATA_ROOTS.memory}) or
                    disk (${DATA_ROOTS.disk}) (default: memory if available, otherwise disk)
  --transport NAME  Transport, if the benchmark lists several (default: the first)
  --security NAME   Link security: plaintext or encrypted (default: set per benchmark)
  --fault NAME      Inject a fault after a third of the measurement: crash, pause or byzantine. The
                    target is node 1, or for crash and pause the leader if known (default: no fault)
  --hedge MS        Wait MS milliseconds for the leader before calling the other nodes, or call all
                    nodes at once if MS is 0 (paxos only; default: the client's adaptive delay)
  --clients N       Number of clients that share the operations (paxos and etcd only; default: 1)
  --sites FILE      Emulate a WAN with the sites and round-trip times in FILE
  --site NAME       The client's site (default: the first site)
  --hosts FILE      Start the processes over SSH on the machines in FILE, or in local network
                    namespaces if FILE is "${NAMESPACES}", which requires root and sshd
  --virtual         Run in the simulator's virtual time, with one simulated core per node
  --timeout MS      Interval between checks for overdue requests, which trigger a view change
                    (pbft and bftsmart only; default: the protocol's own interval)
  --profile DIR     Write a CPU profile of each process during the measurement to DIR
  --json            Print one JSON object per line instead of a table
  -h, --help        Show this help

--inflight, --rate and --site accept comma-separated lists, which are measured in sequence.

Examples:
  npm run bench -- paxos --inflight 1,16,64
  npm run bench -- paxos --sites bench/world.json --site Tokyo --inflight 1
  npm run bench -- compare-etcd --pairs 6

"CPU µs/op" is the total of all processes, which the next two columns divide between the client and
the nodes. "Core %" and "RSS MiB" are per node. Absolute results depend on the machine and its load,
so compare only results from the same command.

Exit code: 0 on success, 1 if an operation or a process failed, 2 for invalid options.
`
}
