import { describe, expect, it } from "vitest"
import { signAs } from "../../test/support/harnesses/signingNode.ts"
import { RED } from "../../test/support/hetpaxos/learners.ts"
import { echo } from "../../test/support/stepped/engineHelpers.ts"
import { LIMITS } from "../base/limits.ts"
import { Memory } from "../base/memory.ts"
import { makeQuorumSystem, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Evidence } from "../wire/messages/signedMessage.ts"
import { Accounts, type PenaltyOptions } from "./accounts.ts"

const BYZANTINE = makeQuorumSystem([1, 2, 3, 4], "byzantine")
const CRASH = makeQuorumSystem([1, 2, 3], "crash")

const makeNode = (system: QuorumSystem = BYZANTINE, options: PenaltyOptions = {}) => {
  const disconnected: Array<number> = []
  const reports: Array<string> = []
  let nowMs = 0
  const accounts = new Accounts({
    ...options,
    system,
    limits: { ...LIMITS, faultsMax: 3 },
    clock: { nowMs: () => nowMs },
    memory: new Memory(LIMITS.clientsBytesMax),
    admit: () => {},
    disconnect: (member) => disconnected.push(member),
    report: (line) => reports.push(line)
  })
  /** Returns the number of faults that were tolerated. */
  const faults = (member: number, atMs: number, count = 4): number => {
    nowMs = atMs
    return Array.from({ length: count }).filter(() => accounts.recordFault(member, "malformed"))
      .length
  }
  const getBanned = (atMs: number): ReadonlyArray<number> => {
    nowMs = atMs
    return system.members.filter((member) => accounts.isBanned(member))
  }
  return { accounts, disconnected, reports, faults, getBanned }
}

const makeEvidence = (author: number, signed: boolean): Evidence => {
  const [first, second] = ["a", "b"].map((text) =>
    signAs(author, echo(1, { index: 1, body: new TextEncoder().encode(text) }))
  )
  const { lane, index, method, round } = first!
  const place = { author, lane, index, method, round, first: first!.body, second: second!.body }
  return signed ? { ...place, signatures: [first!.signature!, second!.signature!] } : place
}

describe("Accounts: faults", () => {
  it("bans a member of a Byzantine group temporarily, for longer each time", () => {
    const { accounts, disconnected, reports, faults, getBanned } = makeNode()
    expect([faults(2, 1_000, 3), disconnected]).toEqual([3, []])
    expect([faults(2, 1_000, 1), disconnected]).toEqual([0, [2]])
    expect(accounts.getRefusal(2)).toBe("node 2 is temporarily banned for protocol violations")
    expect(accounts.getRefusal(3)).toBeUndefined()
    expect([getBanned(1_999), getBanned(2_000)]).toEqual([[2], []])
    faults(2, 2_000, 2)
    expect([getBanned(3_999), getBanned(4_000)]).toEqual([[2], []])
    expect(reports).toEqual([expect.stringContaining("node 2 keeps violating the protocol")])
  })

  it("resets the ban duration after a long period without violations", () => {
    const { faults, getBanned } = makeNode()
    faults(2, 1_000)
    faults(2, 60_000)
    expect([getBanned(60_999), getBanned(61_000)]).toEqual([[2], []])
  })

  it("does not disconnect a member for occasional violations", () => {
    const { disconnected, faults } = makeNode()
    for (let i = 1; i <= 100; i++) faults(2, 1_000 * i, 1)
    expect(disconnected).toEqual([])
  })

  it("only logs a warning in a crash-tolerant group, and if onFault is report", () => {
    for (const node of [makeNode(CRASH), makeNode(BYZANTINE, { onFault: "report" })]) {
      expect(node.faults(2, 1_000, 100)).toBe(3)
      expect([node.disconnected.length, node.reports.length]).toEqual([0, 1])
    }
  })

  it("bans at most f members at a time, so that a quorum remains connected", () => {
    const { accounts, faults, getBanned } = makeNode()
    for (const member of [2, 3, 4]) faults(member, 1_000)
    expect(getBanned(1_500)).toEqual([2])
    expect(accounts.counters.spared).toBeGreaterThan(0)
    faults(3, 2_000)
    expect(getBanned(2_000)).toEqual([3])
  })

  it("bans any set of members that the node's learner does not need for a quorum", () => {
    const { faults, getBanned } = makeNode(RED)
    for (const member of [2, 3, 5]) faults(member, 1_000)
    expect(getBanned(1_500)).toEqual([2, 5])
  })

  it("passes signed and unsigned evidence to onEvidence without disconnecting the author", () => {
    const proven: Array<boolean> = []
    const onEvidence = ({ signatures }: Evidence) => proven.push(signatures !== undefined)
    const { accounts, disconnected } = makeNode(BYZANTINE, { onEvidence })
    for (const signed of [true, false])
      accounts.recordFault(3, "equivocation", makeEvidence(3, signed))
    expect([proven, disconnected]).toEqual([[true, false], []])
  })
})
