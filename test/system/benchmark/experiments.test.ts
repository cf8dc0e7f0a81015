/** Checks the figures and the files of `quorate bench`, and runs each experiment that we ship. */
import { globSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { gunzipSync } from "node:zlib"
import { expect, it } from "vitest"
import { makeBundle } from "../../../bench/harness/bundle.ts"
import { ROOT } from "../../repository/sources.ts"
import { makeFolder, runBench, SHORT, startBench, TEMPLATE } from "./benchCommand.ts"

const KNOWN = "bench/calibration.ts"

it("measures a server of known capacity and latency, below and above saturation", async () => {
  const load = ["--rate=50,200", "--repetitions=1", "--warmup=0.2", "--seconds=4"]
  const { results } = await runBench([KNOWN, "--system=queue", ...load])
  const [below, above] = results
  expect(below!.opsPerSec / 50).toBeCloseTo(1, 0.5)
  expect(below!.p50Us).toBeGreaterThan(48_000)
  expect(below!.p50Us).toBeLessThan(100_000)
  expect(below!.bytesPerOp).toBeCloseTo(1, 0.3)
  expect(above!.offeredPerSec / 200).toBeCloseTo(1, 0.5)
  expect(above!.opsPerSec / 100).toBeCloseTo(1, 0.5)
  expect(above!.p50Us).toBeGreaterThan(1_000_000)
  expect(above!.warnings).toContain("overloaded")
  expect(below!.warnings).not.toContain("overloaded")
})

it.each(["--inflight=4", "--rate=4000"])("flags a saturated generator with %s", async (load) => {
  const { results, read } = await runBench([KNOWN, "--system=slowClient", load, ...SHORT])
  expect(results[0]!.warnings).toContain("generator saturated")
  expect(read("report.html")).toContain("A load generator could not keep up")
})

it("reports a node that exits, keeps its log, and measures the other points", async () => {
  const bench = startBench([KNOWN, "--system=crashing,queue", "--inflight=1", ...SHORT])
  const { code, stderr } = await bench.ended
  expect(code).toBe(1)
  expect(stderr).toMatch(/node-1: exited with code 1 \(SyntaxError: .*; logs are in /)
  const [log] = globSync(join(bench.out, "runs/crashing*/node-1.log"))
  expect(bench.listResults()).toMatchObject([{ system: "queue" }])
  expect(readFileSync(log!, "utf8")).toContain("SyntaxError")
})

it("interleaves the runs, and refuses to mix in those of other settings", async () => {
  const args = [KNOWN, "--system=queue,slowClient", "--inflight=1", ...SHORT.slice(1, 2)]
  const { results, stdout, read, out } = await runBench([
    ...args,
    "--repetitions=2",
    "--seconds=0.2"
  ])
  expect(results.map(({ system }) => system)).toEqual([
    "queue",
    "slowClient",
    "slowClient",
    "queue"
  ])
  expect(stdout).toMatch(/^queue \/ slowClient +1 +1 in flight +16 bytes +[\d.]+ /m)
  expect(read("results.csv").trimEnd().split("\n")).toHaveLength(5)
  expect(read("processes.csv")).toMatch(/^queue,1,1,,,16,none,,2,node-1,localhost,[\d.]+,/m)
  const { stderr } = await startBench([...args, "--seconds=0.3"], { out }).ended
  expect(stderr).toContain("has results of other code or settings")
})

it.each(["local", "virtual"])(
  "injects each fault, and profiles, with --target %s",
  async (target) => {
    const faults = ["crash:f@start", "pause", "byzantine"]
    const { results, out } = await runBench([
      "examples/hotstuff/bench.ts",
      `--fault=${faults}`,
      "--inflight=4",
      `--target=${target}`,
      ...SHORT,
      "--profile"
    ])
    expect(results).toMatchObject(faults.map((fault) => ({ fault, unfinished: 0 })))
    const profiles = globSync(join(out, "runs/*/*.cpuprofile"))
    expect(profiles).toHaveLength(target === "local" ? 4 + 4 + 5 : 3)
    expect(JSON.parse(readFileSync(profiles[0]!, "utf8")).samples.length).toBeGreaterThan(0)
  }
)

it.each(["local", "virtual"])(
  "reports a group that never recovers, with --target %s",
  async (target) => {
    const args = ["test/system/benchmark/fragile.ts", `--target=${target}`, ...SHORT]
    const { results, stdout, out } = await runBench(args)
    expect(results[0]!.warnings).toContain("not recovered")
    expect(results[0]!.timeline.at(-1)![1]).toBe(0)
    expect(results[0]!.p50Us || undefined).toBeUndefined()
    const plot = readFileSync(globSync(join(out, "plots/01-*.svg"))[0]!, "utf8")
    expect(plot).toContain("Not recovered after crash:f: system")
    expect(results[0]!.longestGapMs).toBeGreaterThan(300)
    if (target === "virtual") expect(results[0]!.operations).toBeLessThan(2)
    expect(stdout).toMatch(/Recovery.*\n.* never /)
  }
)

it.each(["local", "virtual"])(
  "times the failover from a leader, with --target %s",
  async (target) => {
    const args = ["bench/experiments/failover.ts", "--system=paxos", "--fault=pause:leader"]
    const load = ["--inflight=1", "--repetitions=1", "--warmup=0.5", "--seconds=3"]
    const { results, read, out } = await runBench([...args, ...load, `--target=${target}`])
    // The election timeout is half a second.
    expect(results[0]!.longestGapMs).toBeGreaterThan(400)
    expect(results[0]!.maxUs).toBeGreaterThan(400_000)
    expect(results[0]!.messagesPerOp).toBeGreaterThan(3)
    expect(results[0]!.callsPerDecision).toBeCloseTo(1, 1)
    expect(results[0]!.cpuUsPerOp === undefined).toBe(target === "virtual")
    expect(read("timeline.csv")).toMatch(/^paxos,.*,pause:leader,.*,0\.\d+,0$/m)
    expect(globSync(join(out, "plots/*-by-second.svg"))).toHaveLength(1)
  }
)

const readBundle = async (isVirtual: boolean): Promise<string> => {
  const contents = { isVirtual, hasThresholdKeys: false, programs: [] }
  const { upload } = await makeBundle(`${ROOT}examples/hotstuff/bench.ts`, contents)
  const [[, main]] = JSON.parse(gunzipSync(Buffer.from(upload, "base64")).toString())
  return Buffer.from(main, "base64").toString()
}

it("bundles no simulator for real nodes, even if the experiment has an attack", async () => {
  const classes = /\b(VirtualTime|SimProofs)\b/g
  expect((await readBundle(false)).match(classes)).toBeNull()
  expect((await readBundle(true)).match(classes)).toContain("VirtualTime")
})

// A bundler turns the constants of every module that a dynamic import reaches into variables, which
// V8 optimizes less well. That once made quorum calls 15% slower.
it("keeps the engine out of the modules that a bundle initializes lazily", async () => {
  const constants = /^const (handleRequest|executeStep|sendReply) =/gm
  expect((await readBundle(false)).match(constants)).toHaveLength(3)
})

const SHIPPED = ["examples/*/bench.ts", "bench/micro/link.ts", "bench/experiments/*.ts"]
/**
 * Compiling Gorums takes far longer than its run, so it skips optimization. The
 * Connect conformance runner uses the same flags, so Go compiles its standard library only once.
 */
const env = { ...process.env, GOFLAGS: "'-gcflags=all=-N -l -dwarf=false'", GOGC: "800" }

/** Several experiments share a system, so each one prefers a system that has not run yet. */
const tested = new Set<unknown>()

it.each(globSync(SHIPPED, { cwd: ROOT }))("runs one point of %s as processes", async (file) => {
  const { default: experiment } = await import(join(ROOT, file))
  const { nodes = [], site = [], systems } = experiment
  // Systems in Go are slow to compile. `npm run test:long` runs them all, and this test runs
  // the smallest one, to cover systems that are separate programs.
  const names =
    file === "bench/experiments/gorums.ts"
      ? ["gorums"]
      : Object.keys(systems).filter((name) => !("build" in systems[name]))
  const system = names.find((name) => !tested.has(systems[name])) ?? names[0]!
  tested.add(systems[system])
  const first = [
    ...nodes.slice(0, 1).map((it: number) => `--nodes=${Math.min(it, 5)}`),
    ...site.slice(0, 1).map((it: string) => `--site=${it}`),
    ...(experiment.clients === undefined ? [] : ["--clients=2"])
  ]
  const args = [file, `--system=${system}`, "--inflight=2", "--fault=none", ...first, ...SHORT]
  const { results } = await runBench(args, { env })
  expect(results).toMatchObject([{ system, errors: 0, unfinished: 0 }])
})

it.each([
  [["none.ts"], "invalid experiment none.ts: Cannot find module"],
  [["bench/markdown.ts"], "expected a default export from defineExperiment"],
  [[TEMPLATE, "--nodes=0"], 'at ["nodes"][0]'],
  [[TEMPLATE, "--fault=flood"], 'at ["fault"][0]'],
  [[TEMPLATE, "--system=raft"], 'unknown system "raft": expected one of bracha'],
  [[TEMPLATE, "--site=Tokyo"], '"site" requires "sites"'],
  [[TEMPLATE, "--target=ssh"], "--target ssh requires --host"],
  [[TEMPLATE, "--image=node"], "--image requires --target kubernetes"],
  [[TEMPLATE, "--fault=byzantine"], "nothing to measure: bracha with a Byzantine node"],
  [
    [
      TEMPLATE,
      "--target=virtual",
      "--nodes=4",
      "--payload=2000000",
      "--inflight=1",
      "--warmup=0.01",
      "--seconds=0.01"
    ],
    "1 of 1 points failed"
  ],
  [["examples/minimmit/bench.ts", "--nodes=4"], "needs 6 nodes for f = 1"]
])("rejects %j", async (args, message) => {
  expect((await startBench(args).ended).stderr).toContain(message)
})

it("rejects a misspelled setting", async () => {
  const file = join(makeFolder(), "bench.mjs")
  writeFileSync(file, "export default { systems: { a: {} }, repetition: 3 }")
  expect((await startBench([file]).ended).stderr).toContain('at ["repetition"]')
})
