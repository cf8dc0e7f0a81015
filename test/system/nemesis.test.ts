/** Short runs of the nemesis scenarios, and the checks that they apply. */
import type { Operation } from "quorate/testing"
import { describe, expect, it } from "vitest"
import { findLogAnomaly } from "../nemesis/byzantine/logHistory.ts"
import { findWatchAnomaly } from "../nemesis/kv/workload.ts"
import { runSource } from "../support/processes/program.ts"

const nemesis = (line: string) => runSource("test/nemesis/main.ts", line.split(" ")).ended

/** Runs a scenario that must pass, and returns its report. */
const pass = async (line: string): Promise<string> => {
  const { code, stdout, stderr } = await nemesis(line)
  expect({ code, stderr }, stdout).toEqual({ code: 0, stderr: "" })
  return stdout
}

it("the key-value store is linearizable while its nodes fail", async () => {
  const report = await pass("kv --seconds 8 --clients 4 --seed 6")
  expect(report).toMatch(/^[1-9]\d* operations, .*\n[\w-]+: injected [1-9]/)
  expect(report).toMatch(/^changes per watch: [1-9]\d*, [1-9]\d*$/m)
  expect(report).toContain("ok: each watch received every change once, in order\n")
  expect(report).toContain("ok: linearizability\n")
})

it("a cluster is linearizable while its nodes and its network fail", async () => {
  // This seed begins with a partition, which no other scenario applies to real packets.
  const report = await pass("cluster --seconds 8 --clients 2 --seed 1")
  expect(report).toMatch(/^[1-9]\d* operations, .*\n[\w-]+: injected [1-9]/)
  expect(report).toContain("ok: linearizability\n")
})

it.each([
  ["pbft", "kill-leader"],
  ["hetpaxos", "restart-all"]
])("%s stays safe and live as real processes under the fault %s", async (protocol, fault) => {
  const report = await pass(`${protocol} --fault ${fault} --seconds 1 --clients 2`)
  expect(report).toMatch(new RegExp(`^[1-9]\\d* operations, .*\\n${fault}: .*\\nok: safety\\n$`))
})

it.each(["stranger-memory", "client-signatures", "member-decode"])(
  "PBFT keeps serving in bounded memory under the attack %s",
  async (attack) => {
    const report = await pass(`exhaustion --attack ${attack} --seconds 3`)
    expect(report).toMatch(/^writes per second: \d+ before, \d+ during/m)
  }
)

it("no write fails while members are added, replaced, restarted and moved", async () => {
  const report = await pass("operations --rate 50 --pause 0 --tasks 5")
  expect(report).toMatch(/^change-address: injected 1, .*; [1-9]\d* writes, slowest \d+ ms/m)
  expect(report).toContain("ok: no write failed\nok: no write was lost\n")
})

describe("the soak scenario", () => {
  it("answers and delivers each call once while connections are cut", async () => {
    const report = await pass("soak --calls 400 --cut-every 40 --json")
    const { faults, details } = JSON.parse(report)
    expect(details.delivered).toHaveLength(4)
    for (const { once, duplicates, lost } of details.delivered)
      expect([once + lost, duplicates]).toEqual([400, 0])
    expect(details.calls.answered).toBe(400)
    expect(faults.cut.count).toBeGreaterThan(5)
    for (const { peak, limit } of details.tables) expect(peak).toBeLessThanOrEqual(limit)
  })

  it("leaves no state behind when the client interrupts calls", async () => {
    const report = await pass("soak --calls 300 --cut-every 0 --interrupt 33 --json")
    const { checks, details } = JSON.parse(report)
    expect(checks["no state outlives its call"]).toEqual([])
    expect(details.calls.answered + details.calls.interrupted).toBe(300)
    expect(details.calls.interrupted).toBeGreaterThan(10)
  })
})

describe("findLogAnomaly", () => {
  const answered = (input: unknown, output: unknown, beganMs = 0): Operation => {
    const outcome = { kind: "ok", output } as const
    return { client: 1, name: "", input, beganMs, endedMs: beganMs + 10, outcome }
  }
  const [a, b] = [answered("a", 1), answered("b", 2, 5)]

  it("accepts overlapping appends in either order, and reads of trimmed entries", () => {
    const reads = [answered(2, "b"), answered(1, undefined)]
    expect(findLogAnomaly({ appends: [a, b], reads })).toBeUndefined()
    const appends = [answered("a", 2), answered("b", 1, 5)]
    expect(findLogAnomaly({ appends, reads: [] })).toBeUndefined()
  })

  it.each([
    ["position 1 holds both a and b", [a, answered("b", 1)], []],
    ["position 1 holds both a and b", [a, b], [answered(1, "b")]],
    ["a is at both position 1 and position 3", [a, b], [answered(3, "a")]],
    ["position 3 holds c, which no client sent", [a, b], [answered(3, "c")]],
    ["b precedes a, which was acknowledged", [answered("a", 2), answered("b", 1, 11)], []]
  ])("reports: %s", (anomaly, appends, reads) => {
    expect(findLogAnomaly({ appends, reads })).toContain(anomaly)
  })
})

it("findWatchAnomaly reports missing, incorrect and duplicate changes", () => {
  const change = (revision: bigint, text = "a 1") => ({ revision, text })
  const changes = new Map([[2n, "a 1"]])
  expect(findWatchAnomaly([change(1n), change(2n)], changes)).toBeUndefined()
  expect(findWatchAnomaly([change(1n)], changes)).toBe(
    "watch received nothing at revision 2, expected a 1"
  )
  expect(findWatchAnomaly([change(2n, "a 2")], changes)).toBe(
    "watch received a 2 at revision 2, expected a 1"
  )
  expect(findWatchAnomaly([change(2n), change(2n)], changes)).toBe(
    "watch received revision 2 after 2"
  )
})

it.each([
  ["kv --nodes 2", 'invalid --nodes "2": expected an integer from 3 to 9'],
  ["soak --security none", 'invalid --security "none": expected one of plaintext, encrypted'],
  [
    "raft",
    'unknown scenario "raft": expected one of ' +
      "kv, cluster, pbft, hetpaxos, exhaustion, soak, operations"
  ]
])("nemesis rejects the command line '%s'", async (line, error) => {
  const { code, stderr } = await nemesis(line)
  const expected = `nemesis: ${error}; run with --help for usage\n`
  expect({ code, stderr }).toEqual({ code: 2, stderr: expected })
})
