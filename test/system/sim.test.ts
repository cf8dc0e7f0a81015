/** Tests the output and exit codes of `npm run sim` and `npm run tool -- crash-points`. */
import { execFile } from "node:child_process"
import { mkdtemp, readFile, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { describe, expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { getProgramArgs, getSourceArgs } from "../support/processes/program.ts"

const runTool = async (program: string, args: ReadonlyArray<string>) => {
  // Worker threads load a separate file that the bundle omits, so those runs use the source.
  const isBundled = !args.includes("--workers")
  const command = [...(isBundled ? getProgramArgs(program) : getSourceArgs(program)), ...args]
  const run = promisify(execFile)(process.execPath, command, { cwd: ROOT })
  return run.then(
    ({ stdout, stderr }) => ({ stdout, stderr, code: 0 }),
    (failed: { stdout: string; stderr: string; code: number }) => failed
  )
}
const sim = (...args: ReadonlyArray<string>) => runTool("test/sim/main.ts", args)
const crashes = (...args: ReadonlyArray<string>) => runTool("test/sim/crashes.ts", args)
const json = async (...args: ReadonlyArray<string>) => {
  const { stdout } = await sim("--json", ...args)
  return stdout
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => {
      const { seconds: _, stepsPerSec: __, ...same } = JSON.parse(line)
      return same
    })
}

describe("npm run sim", () => {
  it("runs all protocols", async () => {
    const alone = await json("--protocol", "all", "--runs", "1", "--faults", "all")
    expect(alone.map(({ protocol }) => protocol)).toEqual([
      "reliable-broadcast",
      "counter",
      "sum",
      "waiting",
      "paxos",
      "pbft",
      "pbft-weighted",
      "tendermint",
      "simplex",
      "minimmit",
      "binary-agreement",
      "common-subset",
      "honey-badger",
      "alea",
      "epaxos",
      "raft",
      "hotstuff",
      "mysticeti",
      "hetpaxos",
      "hetpaxos-homogeneous",
      "hetpaxos-organizations",
      "two-organizations",
      "avid",
      "avid-faulty-dealer",
      "graph",
      "versions-crash",
      "versions-byzantine",
      "changing-members",
      "approval-members",
      "paxos-members",
      "pbft-members",
      "hetpaxos-members",
      "bookings-crash-combined",
      "bookings-byzantine-combined",
      "paxos-combined",
      "pbft-combined",
      "hetpaxos-combined",
      "alea-combined",
      "honey-badger-combined",
      "simplex-combined",
      "mysticeti-combined"
    ])
    for (const { runs, failures, decided, steps, virtualSeconds, traffic } of alone) {
      expect([runs, failures]).toEqual([1, 0])
      expect(Math.min(decided, steps, virtualSeconds)).toBeGreaterThan(0)
      expect(traffic.phase.messages).toBeGreaterThan(10)
      expect(traffic.phase.bytes).toBeGreaterThan(10 * traffic.phase.messages)
    }
  })

  it("produces the same results with and without workers on both networks", async () => {
    const args = ["--protocol", "counter", "--runs", "2", "--network", "both", "--faults", "all"]
    const lines = await json(...args)
    expect(lines.map(({ network, failures }) => [network, failures])).toEqual([
      ["envelopes", 0],
      ["links", 0]
    ])
    expect(lines[0].logHash).not.toBe(lines[1].logHash)
    expect(await json(...args, "--workers", "2")).toEqual(lines)
  })

  it("runs a group file with selected faults, and rejects a file without a protocol", async () => {
    const group = "examples/register/group.json"
    const lines = await json("--group", `./${group}`, "--runs", "2", "--faults", "delay,crash")
    expect(lines).toMatchObject([{ protocol: group, runs: 2, failures: 0 }])
    const { code, stderr } = await sim("--group", "test/support/learners.json")
    expect([code, stderr]).toEqual([2, expect.stringContaining("requires --protocol")])
  })

  it("records a run as JSON events or as an HTML page", async () => {
    const folder = await mkdtemp(join(tmpdir(), "quorate-"))
    const write = async (name: string): Promise<string> => {
      await sim("--protocol", "counter", "--runs", "1", "--diagram", join(folder, name))
      return readFile(join(folder, name), "utf8")
    }
    const run = await write("run.json")
    const { title, events } = JSON.parse(run)
    expect(title).toBe("counter, 3 nodes, seed 1")
    expect(events.length).toBeGreaterThan(100)
    expect(await write("run.html")).toContain(run.replaceAll("<", "\\u003c"))
    await rm(folder, { recursive: true })
  })

  it("reports an invalid option and exits with code 2", async () => {
    const { code, stderr } = await sim("--protocol", "paxos", "--workers", "many")
    expect([code, stderr]).toEqual([2, expect.stringContaining('invalid --workers "many"')])
    expect((await sim("--protocol", "sum", "--network", "post")).code).toBe(2)
  })
})

describe("npm run tool -- crash-points", () => {
  it("selects crash points with --every and --first", async () => {
    const { code, stdout } = await crashes("--scenario", "sum", "--every", "100", "--first", "150")
    const [, tried, all] = stdout.match(/^sum: (\d+) of (\d+) crash points, .*\n0 failures\n$/)!
    expect([code, Number(tried)]).toEqual([0, Math.ceil((Number(all) - 150) / 100)])
    expect(Number(tried)).toBeGreaterThan(0)
  })

  it.each([
    [
      ["--scenario", "raft"],
      'unknown scenario "raft": expected one of reliable-broadcast, counter, '
    ],
    [["--every", "0"], 'invalid --every "0": expected an integer from 1 '],
    [["--scenario", "sum", "--first", "99999"], 'invalid --first "99999": expected an index below']
  ])("exits with code 2 instead of testing nothing when given %j", async (args, message) => {
    const { code, stderr } = await crashes(...args)
    expect([code, stderr.slice(0, 14 + message.length)]).toEqual([2, `crash-points: ${message}`])
    expect(stderr.trimEnd().split("\n")).toHaveLength(1)
  })
})
