/** A slice of `npm run nemesis`: real replicas fail while clients read and write. */
import type { Operation } from "quorate/testing"
import { describe, expect, it } from "vitest"
import { findLogAnomaly } from "../../tools/nemesis/byzantine/logHistory.ts"
import { findWatchAnomaly } from "../../tools/nemesis/kv/workload.ts"
import { findAnomalies } from "../../tools/nemesis/service/bank.ts"
import { runSource } from "../support/processes.ts"

it("the key-value store is linearizable while its nodes fail", async () => {
  const args = ["--seconds", "8", "--clients", "4", "--seed", "6"]
  const { code, stdout, stderr } = await runSource("tools/nemesis/main.ts", args).ended
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" })
  const right = "changes: each came once\nthe history is linearizable\n"
  expect(stdout).toMatch(/^[1-9]\d* operations, .*\nfaults: \w.*\n.*\n2 watches of [1-9]/)
  expect(stdout.endsWith(right), stdout).toBe(true)
})

it("a replicated service does each operation once while its instances fail", async () => {
  const args = ["--service", "--seconds", "8", "--clients", "4"]
  const { code, stdout, stderr } = await runSource("tools/nemesis/main.ts", args).ended
  expect({ code, stderr }, stdout).toEqual({ code: 0, stderr: "" })
  expect(stdout).toMatch(
    /^[1-9]\d* operations, .*\nfaults: \w.*\n.*\neach operation took effect once\n$/
  )
})

it.each([
  ["pbft", "killed as leader"],
  ["hetpaxos", "all restarted"]
])("%s stays safe and live as real processes under the fault '%s'", async (protocol, fault) => {
  const args = ["--protocol", protocol, "--fault", fault, "--seconds", "1", "--clients", "2"]
  const { code, stdout, stderr } = await runSource("tools/nemesis/main.ts", args).ended
  expect({ code, stderr }, stdout).toEqual({ code: 0, stderr: "" })
  expect(stdout).toMatch(new RegExp(`^[1-9]\\d* operations, .*\\n${fault}: .*\\n.* no anomaly\\n$`))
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

it("says what is wrong with the state of a service", () => {
  const right = { money: 4_000, seats: { A1: "1" }, runs: { "1": 1, "2": 1 }, moves: 0 }
  const seen = [
    { id: "1", seat: "A1", outcome: "done" },
    { id: "2", outcome: "unknown" },
    { id: "3", seat: "A1", outcome: "refused" }
  ] as const
  const wrong = (change: object) => findAnomalies({ ...right, ...change }, seen, 0)
  expect(wrong({})).toBeUndefined()
  expect(wrong({ money: 3_999 })).toBe("the accounts have 3999 together")
  expect(wrong({ moves: 1 })).toBe("the state has moved 1 times in 0 updates")
  expect(wrong({ runs: { "1": 2 } })).toBe("1 has run 2 times")
  expect(wrong({ runs: {} })).toBe("1 was acknowledged, and is lost")
  expect(wrong({ runs: { "1": 1, "3": 1 } })).toBe("3 was refused, and has run")
  expect(wrong({ seats: { A1: "3" } })).toBe("1 has bought A1, which belongs to 3")
})

it("says what is wrong with a watch", () => {
  const change = (revision: bigint, text = "a 1") => ({ revision, text })
  const changes = new Map([[2n, "a 1"]])
  expect(findWatchAnomaly([change(1n), change(2n)], changes)).toBeUndefined()
  expect(findWatchAnomaly([change(1n)], changes)).toBe("it has nothing at revision 2, not a 1")
  expect(findWatchAnomaly([change(2n, "a 2")], changes)).toBe("it has a 2 at revision 2, not a 1")
  expect(findWatchAnomaly([change(2n), change(2n)], changes)).toBe("revision 2 came after 2")
})

it("says what is wrong with its options", async () => {
  const { code, stderr } = await runSource("tools/nemesis/main.ts", ["--nodes", "2"]).ended
  const line = "nemesis: --nodes 2 is no whole number from 3 to 9; --help lists the options\n"
  expect({ code, stderr }).toEqual({ code: 2, stderr: line })
})
