/** Parses the command line, and has the text of `--help`. */
import { existsSync } from "node:fs"
import { parseArgs } from "node:util"
import { DATA_ROOTS } from "./cluster.ts"
import { BASELINE_RUNS, COMPARISONS } from "./comparisons.ts"
import { NAMESPACES, readHosts } from "./hosts.ts"
import { BENCH_NAMES, isFile, loadBench } from "./registry.ts"
import { readSites } from "./sites.ts"
import type { Bench, Fault, Points, SecurityLevel, Settings, TransportKind } from "./types.ts"

const SECONDS = 5
/** Node compiles a function well once it has run some thousand times. */
const WARMUP_SECONDS = 10
const VIRTUAL_WARMUP_SECONDS = 1
const INFLIGHT_MAX = 32_768
const PAYLOAD_BYTES_MAX = 1_000_000
const NODES_MAX = 1024

/** A mistake on the command line. The program prints it as a line, with exit code 2. */
export class UsageError extends Error {}

export interface Command {
  /** In the order in which they run. */
  readonly runs: ReadonlyArray<{ readonly bench: Bench; readonly points: Points }>
  readonly compare: boolean
  /** How often each benchmark of a comparison is started and measured. */
  readonly rounds: number
  readonly json: boolean
  readonly profileFolder: string | undefined
  /** Has what is measured already, if the command was stopped. */
  readonly keptFile: string | undefined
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
  stopped: { type: "string" },
  rate: { type: "string" },
  transport: { type: "string" },
  security: { type: "string" },
  fault: { type: "string" },
  "fan-out": { type: "string" },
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
    // Only the first sentence: the rest is about arguments that begin with a dash.
    throw new UsageError((error as Error).message.split(/\.\s/)[0]!)
  }
}

const BASELINES_COMMAND = "baselines"

/** Returns a command for each row of a table, or only one. None: `--help`. @throws UsageError */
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
  const [name, ...more] = positionals
  const commands = [...BENCH_NAMES, ...Object.keys(COMPARISONS), BASELINES_COMMAND]
  const known = `benchmarks: ${commands.join(", ")}`
  if (name === undefined) throw new UsageError(`which benchmark? ${known}`)
  if (more.length > 0) throw new UsageError(`one benchmark a run, not "${positionals.join(" ")}"`)
  const comparison = COMPARISONS[name]
  const compare = comparison !== undefined
  if (!compare && !BENCH_NAMES.includes(name) && !(isFile(name) && existsSync(name)))
    throw new UsageError(`no benchmark "${name}"; ${known}`)
  if (compare && (values.transport ?? values.security) !== undefined) {
    const option = values.transport === undefined ? "--security" : "--transport"
    throw new UsageError(
      `${name} sets the transport and security of each benchmark: leave ${option} out`
    )
  }
  if (!compare && values.pairs !== undefined)
    throw new UsageError(`${name} is no comparison: leave --pairs out`)
  const listed = expandLists(values)
  if (listed.length > 1 && (compare || (values.fault ?? values.profile) !== undefined))
    throw new UsageError("a comparison, --fault and --profile take one point, and no list")
  if (values.site !== undefined && values.sites === undefined)
    throw new UsageError("--site names one of --sites FILE")
  const runs = await Promise.all(
    (comparison?.runs ?? [{ bench: name }]).map(async ({ bench: each, ...own }) => {
      const bench = await loadBench(each)
      const asked = Object.keys(values).filter((key) => values[key as keyof Values] !== undefined)
      const kept = Object.fromEntries(Object.entries(own).filter(([key]) => !asked.includes(key)))
      const [first, ...more] = listed.map((it) => ({ ...parseSettings(each, bench, it), ...kept }))
      return { bench, points: [first!, ...more] as const }
    })
  )
  return {
    runs,
    compare,
    rounds: parseInteger("pairs", values.pairs, 1, 1000) ?? 1,
    json: values.json,
    profileFolder: values.profile,
    keptFile: values.keep
  }
}

/** Returns the options of each point: some may be lists, such as `--inflight 1,16,64`. */
const expandLists = (values: Values): ReadonlyArray<Values> =>
  (["inflight", "rate", "site"] as const).reduce(
    (points, option) =>
      points.flatMap((it) => it[option]?.split(",").map((one) => ({ ...it, [option]: one })) ?? it),
    [values]
  )

/** @throws UsageError if the benchmark cannot run in the network that the options name */
const checkNetwork = (name: string, bench: Bench, values: Values, nodes: number): void => {
  const { virtual, hosts, sites, fault, profile } = values
  const refuse = (why: string): never => {
    throw new UsageError(why)
  }
  const needsHosts = bench.kind === "local" && bench.needsHosts === true
  if (virtual && (bench.kind === "local" || bench.virtual === undefined))
    refuse(`${name} cannot run in virtual time: leave --virtual out`)
  if (virtual && (hosts !== undefined || fault === "pause"))
    refuse("--virtual has no processes: leave --hosts and --fault pause out")
  if (needsHosts && hosts === undefined) refuse(`${name} needs --hosts FILE, or ${NAMESPACES}`)
  if (bench.kind === "local" && !needsHosts && (hosts ?? sites) !== undefined)
    refuse(`${name} runs in one place: leave --sites and --hosts out`)
  if (!needsHosts && hosts !== undefined && (sites ?? profile) !== undefined)
    refuse("--sites and --profile are for one machine: leave them or --hosts out")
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
    stopped: parseInteger("stopped", values.stopped, 0, NODES_MAX) ?? 0,
    ...(values.fault !== undefined && { fault: parseFault(name, bench, values.fault) }),
    voteFanOut: parseFanOut(values["fan-out"], nodes),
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
    throw new UsageError(`--logs is memory or disk, not "${given}"`)
  if (!hasMemory) throw new UsageError(`this machine has no ${DATA_ROOTS.memory}: set --logs disk`)
  return "memory"
}

/** A file that is wrong counts as a mistake on the command line. */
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
    `${name} runs on --transport ${bench.transports.join(" or ")}, not "${given}"`
  )
}

const parseFault = (name: string, bench: Bench, given: string): Fault => {
  const { faults: known = bench.kind === "cluster" ? (["crash", "pause"] as const) : [] } = bench
  const fault = known.find((each) => each === given)
  if (fault !== undefined) return fault
  if (known.length === 0) throw new UsageError(`no node of ${name} can fail: leave --fault out`)
  throw new UsageError(`${name} supports --fault ${known.join(" or ")}, not "${given}"`)
}

const parseFanOut = (given: string | undefined, nodes: number): number => {
  if (given === "one") return nodes
  // Two levels below the root.
  if (given === "tree") return Math.ceil(Math.sqrt(nodes))
  return parseInteger("fan-out", given, 0, NODES_MAX) ?? 0
}

const parseSecurity = (name: string, bench: Bench, given: string | undefined): SecurityLevel => {
  const known = bench.security ?? ["plaintext"]
  const security = known.find((each) => each === (given ?? known[0]))
  if (security !== undefined) return security
  throw new UsageError(`${name} runs on --security ${known.join(" or ")}, not "${given}"`)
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
  throw new UsageError(`--${option} is a whole number from ${min} to ${max}, not "${given}"`)
}

const parseSeconds = (option: string, given: string | undefined, otherwise: number): number => {
  const value = given === undefined ? otherwise : Number(given)
  if (given?.trim() !== "" && value > 0 && value <= 3600) return value
  throw new UsageError(`--${option} is a number of seconds above 0, at most 3600, not "${given}"`)
}

export const formatHelp = async (): Promise<string> => {
  const names = await Promise.all(
    BENCH_NAMES.map(async (name) => {
      const { about, nodes, transports } = await loadBench(name)
      const defaults = `${nodes} nodes; ${transports.join(" or ")}`
      return `  ${name.padEnd(18)} ${about} (${defaults})`
    })
  )
  const comparisons = Object.entries(COMPARISONS)
    .map(([name, { about }]) => `  ${name.padEnd(18)} ${about}`)
    .join("\n")
  return `npm run bench -- NAME [options]

Measures one benchmark, each node and the client in a process of its own on this machine. NAME is
one of these, or a file with a protocol of your own, such as examples/tendermint/bench.ts.

${names.join("\n")}

Several benchmarks in turns, with the ratios of the first one to the others:
${comparisons}
  ${BASELINES_COMMAND.padEnd(18)} compare with etcd, Gorums, BFT-SMaRt and bare sockets

Options
  --nodes N         nodes of the group
  --inflight K      operations under way at once (closed loop). A list, such as 1,16,64, measures
                    one after the other in one start. So does one of --rate or --site
  --rate R          begin R operations a second instead (open loop)
  --payload BYTES   bytes of one request, or of one text
  --stopped N       stops so many nodes (SIGSTOP) while it measures
  --pairs N         starts each benchmark of a comparison so often, every second time in the other
                    order, default 1. Shows medians, and from 6 on how sure they are
  --keep FILE       puts results there, and measures only what the file lacks of this commit: so a
                    command that was stopped goes on
  --seconds S       measured time, default ${SECONDS}
  --warmup S        least time before it, default ${WARMUP_SECONDS}; less for Go and baselines, more
                    for Java. It takes up to 6 times as long, until its last quarter has as many
                    operations as the one before, to 5 %. Else the result counts as "not warm"
  --logs WHERE      where nodes have their data folders: memory (${DATA_ROOTS.memory}), or
                    disk (${DATA_ROOTS.disk}), which is the default without ${DATA_ROOTS.memory}
  --transport T     one of those that the benchmark has
  --security S      plaintext or encrypted; default: the first that the benchmark has
  --fault F         crash, pause or byzantine: what happens to node 1 after a third of the time
  --fan-out N       "voteFanOut" of the group file, or "one" (one node gathers all votes) or "tree"
  --hedge MS        paxos: asks the leader alone, and the others after so long
  --clients N       paxos, etcd: operations take turns with so many clients
  --sites FILE      puts the nodes at these sites, such as bench/world.json, with their round trips
  --site NAME       the site of the client, default the first
  --hosts FILE      starts the processes on these machines, over ssh. With "${NAMESPACES}" in place
                    of a file these are network namespaces of this one, which needs root and sshd
  --virtual         runs the nodes in virtual time, each with a core of its own
  --timeout MS      pbft, bftsmart: the time between two looks whether the primary serves a node
  --profile DIR     writes a CPU profile of the measured time of each process to DIR
  --json            one JSON object a line, instead of a table
  --help            this text

Exit code: 0 measured without an error, 1 an operation or a process failed, 2 wrong command line.
CPU per operation counts all processes together. "core %" is how much of a core a node takes, and
"MiB" the memory of a node. Absolute figures depend on the machine and on what else it does: compare
what was measured in one run.
`
}
