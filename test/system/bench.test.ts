/** Smoke-tests the benchmarks. The tests check the fields of the output, not the performance. */
import { execFile } from "node:child_process"
import { cp, mkdtemp, readFile, rm, writeFile } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { describe, expect, it, onTestFinished } from "vitest"
import { readRows } from "../../bench/figures/csv.ts"
import { DELAYED, VIRTUAL } from "../../bench/figures/list.ts"
import { withHosts } from "../../bench/harness/hosts.ts"
import { readCommand, readCommands } from "../../bench/harness/options.ts"
import { BENCH_NAMES } from "../../bench/harness/registry.ts"
import { ROOT } from "../repository/sources.ts"

const SHORT_RUN = ["--seconds", "0.2", "--warmup", "0.1"]

interface Ended {
  readonly code: number
  readonly lines: ReadonlyArray<string>
  readonly errors: string
}
const bench = async (...args: ReadonlyArray<string>): Promise<Ended> => {
  const command = ["--conditions=quorate-source", "bench/main.ts", ...args]
  const run = promisify(execFile)(process.execPath, command, { cwd: ROOT })
  const { stdout, stderr, code } = await run.then(
    (ended) => ({ ...ended, code: 0 }),
    (failed: { stdout: string; stderr: string; code: number }) => failed
  )
  return { code, lines: stdout.split("\n").filter((line) => line !== ""), errors: stderr }
}
const measure = async (...args: ReadonlyArray<string>): Promise<Record<string, unknown>> => {
  const { code, lines, errors } = await bench(...args, ...SHORT_RUN, "--json")
  expect({ code, errors }).toEqual({ code: 0, errors: "" })
  expect(lines).toHaveLength(1)
  return JSON.parse(lines[0]!)
}
const POSITIVE = ["opsPerSec", "p50Us", "p99Us", "cpuUsPerOp", "rssMiB"]

/** Creates a temporary directory that is deleted when the test finishes. */
const newFolder = async (): Promise<string> => {
  const folder = await mkdtemp(join(tmpdir(), "quorate-bench-"))
  onTestFinished(() => rm(folder, { recursive: true }))
  return folder
}

/** Copies the Tendermint example to a directory without node_modules, and returns its bench.ts. */
const copyExternalProtocol = async (): Promise<string> => {
  const folder = join(await newFolder(), "mine")
  await cp(join(ROOT, "examples/tendermint"), folder, { recursive: true })
  await writeFile(join(folder, "package.json"), '{ "type": "module" }')
  return join(folder, "bench.ts")
}

describe("npm run tool -- figures", () => {
  const figures = async (...options: ReadonlyArray<string>): Promise<string> => {
    const command = ["--conditions=quorate-source", "bench/figures/main.ts", "--quick", ...options]
    return (await promisify(execFile)(process.execPath, command, { cwd: ROOT })).stderr
  }

  it("measures only the rows missing from the CSV, then writes the chart and page", async () => {
    const folder = await newFolder()
    const read = (file: string) => readFile(join(folder, file), "utf8")
    await cp(join(ROOT, "docs/project/figures"), join(folder, "figures"), { recursive: true })
    const csv = "figures/uplinks-broadcast.csv"
    const lines = (await read(csv)).split("\n")
    const others = lines.filter((line) => !line.startsWith(",AVID,4,"))
    await writeFile(join(folder, csv), others.join("\n"))

    const printed = await figures("--only", "uplinks-broadcast", "--out", folder)
    expect(printed).toMatch(/^uplinks-broadcast 1\/1: AVID, 4\nwrote .*benchmarks\.md\n$/)
    expect((await read(csv)).split("\n")).toHaveLength(lines.length)
    expect(await read("figures/uplinks-broadcast.svg")).toMatch(/^<svg .*AVID.*<\/svg>$/s)
    expect(await read("benchmarks.md")).toMatch(/^\| AVID \| [\d.,]+ \|$/m)
  })

  it("measures an external protocol over an emulated WAN and in virtual time", async () => {
    const folder = await newFolder()
    await figures(
      "--only",
      "protocols-regions",
      "--with",
      await copyExternalProtocol(),
      "--out",
      folder
    )
    const runs = readRows(join(folder, "figures/protocols-regions.csv"))
    const own = runs.filter(({ curve }) => curve === "mine")
    expect(own.map(({ network }) => network)).toEqual([VIRTUAL, DELAYED])
    // From Ireland, reaching a quorum takes at least one round trip to Virginia.
    for (const { meanUs } of own) expect(Number(meanUs)).toBeGreaterThan(68_000)
    const picture = await readFile(join(folder, "figures/protocols-regions.svg"), "utf8")
    expect(picture).toMatch(/>PBFT<.*>mine</s)
  })
})

describe("npm run bench", () => {
  it.each([
    ["link", 1],
    ["engine", 4]
  ])("reports throughput, latency and resource usage for %s", async (name, nodes) => {
    const result = await measure(name, "--inflight", "8")
    expect(result).toMatchObject({ bench: name, nodes, inflight: 8, errors: 0 })
    expect(result["payloadBytes"]).toBe(16)
    for (const field of POSITIVE) expect(result[field], field).toBeGreaterThan(0)
  })

  it("interleaves a comparison's runs, reports the ratio and reuses saved results", async () => {
    const kept = join(await newFolder(), "kept.jsonl")
    const pairs = ["--pairs", "2", "--nodes", "1", "--keep", kept, "--json"]
    const compare = () => bench("compare-baseline", ...SHORT_RUN, ...pairs)
    const first = await compare()
    expect(first).toMatchObject({ code: 0, errors: "" })
    const found = first.lines.map((line) => JSON.parse(line))
    const [ours, baseline] = [
      { bench: "paxos", transport: "http2", errors: 0 },
      { bench: "baseline-paxos", errors: 0 }
    ]
    expect(found.slice(0, 4)).toMatchObject([ours, baseline, baseline, ours])
    const [one, two] = [
      found[0].opsPerSec / found[1].opsPerSec,
      found[3].opsPerSec / found[2].opsPerSec
    ]
    const opsPerSec = { median: (one + two) / 2, low: Math.min(one, two), high: Math.max(one, two) }
    expect(found.slice(4)).toMatchObject([{ ratio: "paxos/baseline-paxos", rounds: 2, opsPerSec }])
    expect(await compare()).toEqual(first)
  })

  it("runs nodes on the hosts from --hosts and crashes the leader there", async () => {
    const file = join(await newFolder(), "hosts.json")
    const result = await withHosts("namespaces", 3, async (hosts) => {
      await writeFile(file, JSON.stringify(hosts))
      const options = ["--fault", "crash", "--warmup", "0.1", "--seconds", "1", "--rate", "20"]
      return bench("paxos", "--hosts", file, ...options, "--json")
    })
    expect(result.code, result.errors).toBe(0)
    expect(JSON.parse(result.lines[0]!).operations).toBeGreaterThan(0)
  })

  it("runs an open-loop workload when --rate is set", async () => {
    const result = await measure("quorum-call", "--nodes", "1", "--rate", "500", "--payload", "100")
    expect(result).toMatchObject({ ratePerSec: 500, payloadBytes: 100, errors: 0 })
    for (const field of POSITIVE) expect(result[field], field).toBeGreaterThan(0)
  })

  it("prints a table row per --inflight value, the machine and the commit", async () => {
    const { code, lines, errors } = await bench("baseline-paxos", "--inflight", "8,1", ...SHORT_RUN)
    expect(code).toBe(0)
    const rows = lines.slice(1).map((line) => line.split(/ +/).slice(0, 5).join(" "))
    expect(rows).toEqual(["baseline-paxos tcp plaintext 3 8", "baseline-paxos tcp plaintext 3 1"])
    expect(lines[0]).toMatch(/^Benchmark +Transport +Security +Nodes .* Not warm$/)
    expect(errors).toMatch(/ x .* with Node [\d.]+, commit \w+/)
  })

  it("lists every benchmark in --help", async () => {
    const { code, lines } = await bench("--help")
    expect(code).toBe(0)
    for (const name of BENCH_NAMES)
      expect(lines.some((line) => line.startsWith(`  ${name} `))).toBe(true)
  })

  it("rejects an unknown benchmark with a one-line error and exit code 2", async () => {
    const { code, lines, errors } = await bench("paxso")
    expect({ code, lines }).toEqual({ code: 2, lines: [] })
    expect(errors).toMatch(/^bench: unknown benchmark "paxso".*run with --help for usage\n$/)
  })

  it("expands the baselines suite into comparisons with default settings", async () => {
    const rows = await readCommands(["baselines", "--pairs", "10", "--logs", "memory"])
    for (const { rounds, compare } of rows) expect([rounds, compare]).toEqual([10, true])
    const points = rows.flatMap(({ runs }) => runs[0]!.points)
    expect(new Set(points.map((point) => JSON.stringify(point))).size).toBe(9)
    for (const { transport, hedgeMs } of points)
      expect([transport, hedgeMs]).toEqual(["http2", undefined])
  })

  it.each([
    [[], "missing benchmark name"],
    [["paxos", "pbft"], 'too many arguments "paxos pbft"'],
    [["engine", "--nodes", "0"], 'invalid --nodes "0": expected an integer'],
    [["engine", "--seconds", "soon"], 'invalid --seconds "soon": expected seconds'],
    [["engine", "--transport", "unary"], 'invalid --transport "unary" for engine: expected http2'],
    [["engine", "--security", "encrypted"], '"encrypted" for engine: expected plaintext'],
    [["paxos", "--sites", "bench/none.json"], "no such file"],
    [
      ["paxos", "--sites", "bench/world.json", "--site", "Mars"],
      'unknown site "Mars": expected one of Ireland'
    ],
    [["paxos", "--site", "Tokyo"], "--site requires --sites FILE"],
    [["etcd", "--sites", "bench/world.json"], "etcd does not support --sites"],
    [["compare-tcp", "--security", "encrypted"], "compare-tcp does not support --security"],
    [["engine", "--logs", "tape"], 'invalid --logs "tape": expected memory or disk'],
    [["engine", "--pairs", "2"], "engine does not support --pairs"],
    [["paxos", "--inflight", "1,64", "--fault", "crash"], "a list of values cannot be combined"],
    [["engine", "--virtual"], "engine does not support --virtual"],
    [["pbft", "--virtual", "--fault", "pause"], "--virtual cannot be combined"],
    [["epaxos"], "epaxos requires --hosts"],
    [["pbft", "--hosts", "bench/world.json"], 'expected "folder", "client" with "ssh"'],
    [
      ["pbft", "--hosts", "namespaces", "--sites", "bench/world.json"],
      "--hosts cannot be combined"
    ],
    [["bench/harness/usage.ts"], "missing service, protocol, call"],
    [["engine", "--speed", "9"], "unknown option '--speed'"]
  ])("rejects the arguments %j with an explanation", async (args, message) => {
    await expect(readCommand(args)).rejects.toThrow(message)
  })
})
