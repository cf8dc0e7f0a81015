/**
 * Benchmarks third-party programs that include their own clients. They must be installed in each
 * host's PATH. The programs listen on all interfaces, so they can run only with `--hosts`.
 */
import { once } from "node:events"
import { createInterface } from "node:readline"
import { text } from "node:stream/consumers"
import { LatencyHistogram } from "#internal/platform-node"
import { type Host, type Hosts, quoteForShell, spawnOnHost, withHosts } from "../harness/hosts.ts"
import type { LocalBench, Measurement, Settings } from "../harness/types.ts"

/** The repository and pinned commit of each program. */
const COMMITS = {
  swiftpaxos: ["imdea-software/swiftpaxos", "3e9ff4fa8e80a807aaaaa3ab54fb56ddf8d871c1"],
  hotstuff: ["relab/hotstuff", "3179c6e62929294961acbfd9bf8445769716a121"]
} as const

const makeExternalBench = (
  program: keyof typeof COMMITS,
  about: string,
  defaults: Pick<LocalBench, "nodes" | "inflight" | "warmupSeconds">,
  run: (hosts: Hosts, points: ReadonlyArray<Settings>) => Promise<ReadonlyArray<Measurement>>
): LocalBench => ({
  kind: "local",
  description: `${about} (Go; requires ${program} and --hosts)`,
  transports: ["http2"],
  payloadBytes: 16,
  needsHosts: true,
  ...defaults,
  run: (settings, ...otherPoints) =>
    withHosts(settings.hosts!, settings.nodes, async (hosts) => {
      const [repository, commit] = COMMITS[program]
      // Go embeds the commit in the binary unless `-buildvcs` is disabled.
      const check = `grep -qs vcs.revision=${commit} "$(command -v ${program})"`
      const [code] = await once(spawnOnHost(hosts.client, check), "exit")
      if (code === 0) return run(hosts, [settings, ...otherPoints])
      throw new Error(
        `missing ${program} in the hosts' PATH: install ${repository} at commit ${commit}`
      )
    })
})

/** These programs do not report CPU or memory usage. */
const NO_USAGE = { errors: 0, cpuUs: { client: 0, nodes: 0 }, rssBytes: 0 }

/** Runs a command in a temporary directory with `files`. Closing standard input kills it. */
const spawnWithFiles = (
  host: Host,
  files: { readonly [name: string]: string },
  command: string
) => {
  const writes = Object.entries(files).map(
    ([name, text]) => `printf %s ${quoteForShell(text)} > ${name}`
  )
  const killOnEof = "exec 3<&0; { cat <&3; kill $p; } >/dev/null 2>&1 & wait $p; rm -r $d"
  const script = ["d=$(mktemp -d)", "cd $d", ...writes, `${command} 2>&1 & p=$!`, killOnEof]
  return spawnOnHost(host, script.join("; "))
}

// ---------------------------------------------------------------- imdea-software/swiftpaxos

/** The number of sequential puts per client. */
const PUTS = 30
const PUTS_MS_MAX = 120_000

/**
 * Benchmarks a protocol from the SwiftPaxos repository, with node i at site i. The clients of all
 * points run concurrently, each on the same host as its site's node and with its own key. The
 * program emulates the WAN itself by delaying incoming messages.
 *
 * @source Ryabinin, Gotsman and Sutra, SwiftPaxos, NSDI 2024
 */
const makeSwiftPaxosBench = (protocol: string, about: string): LocalBench =>
  makeExternalBench("swiftpaxos", about, { nodes: 5, inflight: 1 }, async ({ nodes }, points) => {
    const [{ sites, payloadBytes }] = points as [Settings]
    if (sites?.names.length !== nodes.length || points.some(({ inflight }) => inflight > 1))
      throw new Error(`${protocol} requires --inflight 1 and --sites with one site per node`)
    if (sites.nodeMbitPerSec !== undefined)
      throw new Error(`${protocol} does not support nodeMbitPerSec: remove it from the sites file`)
    const ips = nodes.map(({ address }) => address.split(":")[0]!)
    const each = (line: (ip: string, i: number) => string) => ips.map(line).join("\n")
    const files = {
      config: [
        `-- Replicas --\n${each((ip, i) => `node${i} ${ip}`)}`,
        `-- Clients --\n${each((ip, i) => `client${i} ${ip}`)}`,
        `-- Master --\nmaster ${ips[0]}\nmasterPort: 7087\nprotocol: ${protocol}`,
        `reqs: ${PUTS}\nwrites: 100\nconflicts: 0\ncommandSize: ${payloadBytes}\nfast: true`,
        `-- Proxy --\n${each((_, i) => `server_alias node${i}\nclient${i} (local)`)}\n---`
      ].join("\n"),
      latency: each((ip, i) => each((to, k) => `${ip} ${to} ${sites.roundTripMs[i]![k]}ms`)),
      // This file selects the leader for N²Paxos.
      quorum: "l node0"
    }
    const options = "-config config -latency latency -quorum quorum"
    const started: Array<ReturnType<typeof spawnOnHost>> = []
    const start = (at: number, role: string, alias: string) => {
      const command = `swiftpaxos -run ${role} -alias ${alias} ${options}`
      started.push(spawnWithFiles(nodes[at]!, files, command))
      return started.at(-1)!.stdout
    }
    const stop = () => {
      for (const { stdin } of started) stdin.end()
    }
    const timeout = setTimeout(stop, PUTS_MS_MAX)
    try {
      await waitForLine(start(0, "master", "master"), /waiting for/)
      await Promise.all(
        ips.map((_, i) => waitForLine(start(i, "server", `node${i}`), /client conn/))
      )
      const clients = points.map(({ sites }) => sites!.client)
      const logs = await Promise.all(clients.map((at) => text(start(at, "client", `client${at}`))))
      if (protocol === "paxos") checkLeader(logs[0]!, ips[0]!)
      return logs.map(parseSwiftPaxosLog)
    } finally {
      clearTimeout(timeout)
      stop()
      await Promise.all(started.map((one) => one.exitCode ?? once(one, "exit")))
    }
  })

/** Waits for a line that matches `wanted`, discarding all other output. */
const waitForLine = (output: NodeJS.ReadableStream, wanted: RegExp): Promise<void> =>
  new Promise((resolve, reject) => {
    let last = ""
    createInterface(output)
      .on("line", (line) => wanted.test((last = line)) && resolve())
      .on("close", () => reject(new Error(`swiftpaxos exited before it was ready: ${last}`)))
  })

/**
 * Verifies that the expected node was the leader. This Paxos implementation picks the node that
 * responds fastest to the master's ping, which is usually the node on the master's host.
 */
const checkLeader = (log: string, wanted: string): void => {
  const replicas = / replicas \[(.*)\]/.exec(log)?.[1]?.split(" ")
  const leader = replicas?.[Number(/ leader id (\d+)/.exec(log)?.[1])]
  if (leader?.startsWith(`${wanted}:`) === false)
    throw new Error(`unexpected leader ${leader}: expected ${wanted}; run the benchmark again`)
}

const parseSwiftPaxosLog = (log: string): Measurement => {
  const durations = new LatencyHistogram()
  for (const [, ms] of log.matchAll(/ latency ([\d.]+)/g)) durations.add(Number(ms) * 1e6)
  if (durations.count < PUTS)
    throw new Error(
      `swiftpaxos client completed only ${durations.count} of ${PUTS} puts: ${log.slice(-300)}`
    )
  const [operations, latencies] = [durations.count, durations.latencies()]
  return { ...NO_USAGE, operations, elapsedUs: operations * latencies.meanUs, ...latencies }
}

export const swiftPaxosBenches = {
  "classic-paxos": makeSwiftPaxosBench("paxos", "Paxos from the SwiftPaxos repository"),
  n2paxos: makeSwiftPaxosBench("n2paxos", "N²Paxos, with all-to-all voting"),
  epaxos: makeSwiftPaxosBench("epaxos", "EPaxos without conflicts")
}

// ---------------------------------------------------------------- relab/hotstuff

/**
 * Benchmarks relab/hotstuff, which runs all replicas and the client in one process. The program
 * does not report latency percentiles.
 *
 * Its leader proposes only full blocks, and a block commits only once three more blocks follow it.
 * The calls in flight must therefore fill four blocks, so the batch size is a quarter of them.
 *
 * @source Gogada, Meling, Jehl and Olsen, An extensible framework for implementing and validating
 * Byzantine fault-tolerant protocols, ApPLIED 2023
 */
export const relabHotstuff = makeExternalBench(
  "hotstuff",
  "Chained HotStuff with a fixed leader",
  { nodes: 4, inflight: 64, warmupSeconds: 2 },
  async ({ client }, points) => {
    const results: Array<Measurement> = []
    for (const { nodes, inflight, payloadBytes, warmupSeconds, seconds } of points) {
      const options = [
        `--replicas ${nodes} --leader-rotation fixed --fixed-timeout 5s --ssh-config /dev/null`,
        `--max-concurrent ${inflight} --batch-size ${Math.max(1, inflight >> 2)}`,
        `--payload-size ${payloadBytes} --client-timeout 10s --log-level error`,
        `--duration ${warmupSeconds + seconds}s --measurement-interval ${INTERVAL_SECONDS}s`
      ]
      const run = `hotstuff run ${options.join(" ")} --output out >&2; cat out/local/measure*`
      const child = spawnWithFiles(client, {}, `sh -c ${quoteForShell(run)}`)
      const output = await text(child.stdout)
      child.stdin.end()
      results.push(parseHotstuffOutput(output, warmupSeconds))
    }
    return results
  }
)

const INTERVAL_SECONDS = 0.5

/** The hotstuff client's report for one measurement interval. `Count` is omitted if it is 0. */
interface Interval {
  readonly "@type": string
  readonly Event: { readonly Timestamp: string }
  readonly Count?: string
}

const parseHotstuffOutput = (output: string, warmupSeconds: number): Measurement => {
  const jsonStart = output.search(/^\[$/m)
  if (jsonStart < 0) throw new Error(`hotstuff exited without measurements: ${output.slice(-300)}`)
  const all = (JSON.parse(output.slice(jsonStart)) as ReadonlyArray<Interval>)
    .filter((event) => event["@type"].endsWith("LatencyMeasurement"))
    .map(({ Event, Count = 0 }) => ({ endMs: Date.parse(Event.Timestamp), count: Number(Count) }))
  const [warmup, ...measured] = all.slice(Math.ceil(warmupSeconds / INTERVAL_SECONDS) - 1)
  const operations = measured.reduce((sum, { count }) => sum + count, 0)
  if (operations === 0)
    throw new Error("no hotstuff call completed during the measurement: increase --seconds")
  const elapsedUs = 1000 * (measured.at(-1)!.endMs - warmup!.endMs)
  return { ...NO_USAGE, ...new LatencyHistogram().latencies(), operations, elapsedUs }
}
