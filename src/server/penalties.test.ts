import { describe, expect, it } from "vitest"
import { signAs } from "../../test/support/harnesses/signingNode.ts"
import { RED } from "../../test/support/hetpaxos/learners.ts"
import { echo } from "../../test/support/stepped/engineHelpers.ts"
import { LIMITS } from "../base/limits.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import { makeQuorumSystem, type QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Evidence } from "../wire/messages/signedMessage.ts"
import { getMeteredBytes, Penalties, type Penalty, type PenaltyOptions } from "./penalties.ts"

const limits = {
  ...LIMITS,
  memberMessagesPerSecond: 100,
  rateBurstMs: 1_000,
  clientMessagesPerSecond: 100,
  clientBytesPerSecond: 10_000,
  faultsMax: 3,
  clientLinksMax: 4
}

const node = (options: PenaltyOptions = {}, model: FaultModel = "byzantine", n = 4) => {
  const members = Array.from({ length: n }, (_, i) => i + 1)
  return makeNode(makeQuorumSystem(members, model), options)
}
const makeNode = (system: QuorumSystem, options: PenaltyOptions = {}) => {
  const penalised: Array<Penalty> = []
  const reports: Array<string> = []
  const penalties = new Penalties({
    system,
    limits,
    options,
    penalize: (penalty) => penalised.push(penalty),
    report: (line) => reports.push(line)
  })
  const faults = (member: number, atMs: number, count = 4): void => {
    for (let i = 0; i < count; i++) penalties.recordFault(member, "malformed", atMs)
  }
  return { penalties, penalised, reports, faults }
}

const makeEvidence = (author: number, signed: boolean): Evidence => {
  const [first, second] = ["a", "b"].map((text) =>
    signAs(author, echo(1, { index: 1, body: new TextEncoder().encode(text) }))
  )
  const { lane, index, method, round } = first!
  const place = { author, lane, index, method, round, first: first!.body, second: second!.body }
  return signed ? { ...place, signatures: [first!.signature!, second!.signature!] } : place
}

it("getMeteredBytes counts metadata bytes like body bytes", () => {
  const message = { kind: "oneWay", method: 1, body: new Uint8Array(10) } as const
  expect(
    getMeteredBytes({ ...message, metadata: new Uint8Array(5) }) - getMeteredBytes(message)
  ).toBe(5)
})

describe("Penalties: member rate limiting", () => {
  it("throttles a member until it is back within its limit, and logs a single warning", () => {
    const { penalties, penalised, reports } = node()
    for (let i = 0; i < 150; i++) penalties.recordMessage(2, 5_000)
    expect(penalised).toEqual([{ kind: "throttle", member: 2, untilMs: 5_050 }])
    expect(reports).toEqual([
      "node 2 is exceeding its rate limit; " +
        "check its software version, and whether its host is compromised"
    ])
    expect(penalties.getBanned(5_000)).toEqual([])
    for (let i = 0; i < 150; i++) penalties.recordMessage(3, 5_000 + 20 * i)
    expect(penalised.length).toBe(1)
  })

  it("disconnects a throttled member that keeps sending without flow-control credit", () => {
    const { penalties, penalised } = node()
    const creditMessages = limits.creditBytes / 16
    for (let i = 0; i < 200 + creditMessages; i++) penalties.recordMessage(2, 5_000)
    expect(penalised).toMatchObject([{ kind: "throttle" }])
    for (let i = 0; i < 10; i++) penalties.recordMessage(2, 5_000)
    expect(penalised.at(-1)).toMatchObject({ kind: "disconnect", member: 2 })
  })

  it("never disconnects for rate alone, and only logs when onSpam is report", () => {
    for (const onSpam of ["report", "throttle", "disconnect"] as const) {
      const { penalties, penalised, reports } = node({ onSpam })
      for (let i = 0; i < 10_000; i++) penalties.recordMessage(2, 5_000 + i)
      expect(penalised.length > 0).toBe(onSpam !== "report")
      expect(penalised.every(({ kind }) => kind === "throttle")).toBe(true)
      expect(reports.length).toBeGreaterThan(0)
    }
  })
})

describe("Penalties: duplicate messages", () => {
  const allowed = (penalties: Penalties, count: number): number =>
    Array.from({ length: count }, () => penalties.admitDuplicate(2, 5_000)).filter(Boolean).length

  it("tolerates duplicatesMax, then throttles, then disconnects in a Byzantine group", () => {
    const { penalties, penalised, reports } = node()
    expect(allowed(penalties, limits.duplicatesMax + 1)).toBe(limits.duplicatesMax)
    expect(penalised).toEqual([{ kind: "throttle", member: 2, untilMs: 6_000 }])
    expect(allowed(penalties, 100)).toBe(0)
    expect(penalised).toMatchObject([{ kind: "throttle" }, { kind: "disconnect", member: 2 }])
    expect(reports).toEqual([
      expect.stringContaining("node 2 is flooding duplicate messages"),
      expect.stringContaining("(last violation: duplicate); it is banned for 1000 ms")
    ])
  })

  it("throttles without disconnecting in a crash group and on unauthenticated links", () => {
    for (const { penalties, penalised } of [
      node({}, "crash", 3),
      node({ unauthenticated: true })
    ]) {
      expect(allowed(penalties, 1_000)).toBe(limits.duplicatesMax)
      expect(penalised).toMatchObject([{ kind: "throttle", member: 2 }])
    }
  })

  it("only logs a warning when onSpam and onFault are both report", () => {
    const { penalties, penalised, reports } = node({ onSpam: "report", onFault: "report" })
    expect(allowed(penalties, 1_000)).toBe(1_000)
    expect([penalised.length, reports.length]).toEqual([0, 1])
  })
})

describe("Penalties: reconnections", () => {
  it("does not penalize the fastest reconnection rate of a correct host", () => {
    const { penalties, penalised } = node()
    for (let i = 0; i < 10_000; i++) penalties.recordReconnect(2, (i * limits.redialMsMin) / 2)
    expect(penalised).toEqual([])
  })

  it("throttles and then disconnects a member that reconnects faster", () => {
    const { penalties, penalised, reports } = node()
    for (let i = 0; i < 500; i++) penalties.recordReconnect(2, 5_000 + i)
    expect(penalised).toMatchObject([{ kind: "throttle" }, { kind: "disconnect", member: 2 }])
    expect(reports[0]).toContain("node 2 is reconnecting too often")
  })
})

describe("Penalties: client rate limiting", () => {
  it("rejects a client's excess messages without affecting other clients", () => {
    const { penalties, penalised } = node({}, "crash")
    const asks = (route: number, count: number): number =>
      Array.from({ length: count }, () => penalties.admitClient(route, "c", 0, 5_000)).filter(
        Boolean
      ).length
    expect([asks(1, 1_000), asks(2, 50)]).toEqual([101, 50])
    expect(penalised).toEqual([])
    expect(penalties.admitClient(1, "c", 0, 7_000)).toBe(true)
  })

  it("disconnects a client that keeps exceeding its limit when onSpam is disconnect", () => {
    const { penalties, penalised } = node({ onSpam: "disconnect" })
    for (let i = 0; i < 200; i++) penalties.admitClient(7, "c", 0, 5_000)
    expect(penalised).toEqual([])
    for (let i = 0; i < 10; i++) penalties.admitClient(7, "c", 0, 5_000)
    expect(penalised[0]).toMatchObject({ kind: "disconnectClient", route: 7 })
  })

  it("admits every message and logs a single warning when onSpam is report", () => {
    const { penalties, reports } = node({ onSpam: "report" })
    for (let i = 0; i < 500; i++) expect(penalties.admitClient(1, "c", 0, 5_000)).toBe(true)
    expect(reports.length).toBe(1)
  })

  it("P8: tracks at most clientLinksMax clients, and frees the slot of a forgotten client", () => {
    const { penalties } = node()
    for (let i = 0; i < 200; i++) penalties.admitClient(1, "c", 0, 5_000)
    for (let route = 2; route <= 100; route++)
      penalties.admitClient(route, "c", 0, 5_000 + 100 * route)
    expect(penalties.clientCount).toBeLessThanOrEqual(limits.clientLinksMax)
    penalties.forgetClient(100)
    expect(penalties.clientCount).toBeLessThan(limits.clientLinksMax)
  })
})

describe("Penalties: a full client table", () => {
  /** Sends messages until one is rejected, and returns how many were admitted. */
  const flood = (penalties: Penalties, route: number): number => {
    let admitted = 0
    while (penalties.admitClient(route, "c", 0, 5_000)) admitted++
    return admitted
  }
  /** Whether the client has a new allowance, which shows that it was evicted. */
  const wasEvicted = (penalties: Penalties, route: number): boolean => flood(penalties, route) > 0

  it("evicts an idle client before an older client that is over its rate", () => {
    const { penalties } = node()
    for (const route of [1, 2, 3]) flood(penalties, route)
    penalties.admitClient(4, "c", 0, 0)
    flood(penalties, 5)
    expect([1, 2, 3, 5].filter((route) => wasEvicted(penalties, route))).toEqual([])
  })

  it("evicts only the oldest client if no client is idle", () => {
    const { penalties } = node()
    for (const route of [1, 2, 3, 4, 5]) flood(penalties, route)
    expect([2, 3, 4, 5, 1].filter((route) => wasEvicted(penalties, route))).toEqual([1])
  })
})

describe("Penalties: protocol violations", () => {
  it("bans a member of a Byzantine group temporarily, for longer each time", () => {
    const { penalties, penalised, reports, faults } = node()
    faults(2, 1_000, 3)
    expect(penalised).toEqual([])
    faults(2, 1_000, 1)
    expect(penalised).toMatchObject([{ kind: "disconnect", member: 2, untilMs: 2_000 }])
    expect(penalties.getBanReason(2, 1_500)).toBe(
      "node 2 is temporarily banned for protocol violations"
    )
    expect(penalties.getBanReason(3, 1_500)).toBeUndefined()
    expect(penalties.getBanReason(2, 2_000)).toBeUndefined()
    faults(2, 2_000, 2)
    expect(penalised.at(-1)).toMatchObject({ untilMs: 4_000 })
    expect(reports[0]).toContain("node 2 keeps violating the protocol")
    expect(reports.length).toBe(1)
  })

  it("resets the ban duration after a long period without violations", () => {
    const { penalised, faults } = node()
    faults(2, 1_000)
    faults(2, 60_000)
    expect(penalised).toMatchObject([{ untilMs: 2_000 }, { untilMs: 61_000 }])
  })

  it("does not disconnect a member for occasional violations", () => {
    const { penalised, penalties } = node()
    for (let i = 0; i < 100; i++) penalties.recordFault(2, "bad_signature", 1_000 + 1_000 * i)
    expect(penalised).toEqual([])
  })

  it("only logs a warning in a crash group and on unauthenticated links", () => {
    for (const { penalised, reports, faults } of [
      node({}, "crash", 3),
      node({ unauthenticated: true })
    ]) {
      faults(2, 1_000, 100)
      expect(penalised).toEqual([])
      expect(reports.length).toBe(1)
    }
  })

  it("bans at most f members at a time, so that a quorum remains connected", () => {
    const { penalties, penalised, faults } = node()
    faults(2, 1_000)
    faults(3, 1_000)
    faults(4, 1_000)
    expect(penalised).toMatchObject([{ member: 2 }])
    expect(penalties.getBanned(1_500)).toEqual([2])
    expect(penalties.counters.spared).toBeGreaterThan(0)
    faults(3, 2_000)
    expect(penalties.getBanned(2_000)).toEqual([3])
  })

  it("bans any set of members that the node's learner does not need for a quorum", () => {
    const { penalties, faults } = makeNode(RED)
    for (const member of [2, 3, 5]) faults(member, 1_000)
    expect(penalties.getBanned(1_500)).toEqual([2, 5])
  })
})

describe("Penalties: equivocation evidence", () => {
  it("passes signed and unsigned evidence to onEvidence without disconnecting the author", () => {
    const reports: Array<boolean> = []
    const onEvidence = ({ signatures }: Evidence) => reports.push(signatures !== undefined)
    const { penalties, penalised } = node({ onEvidence }, "crash")
    for (const signed of [true, false]) {
      penalties.recordFault(3, "equivocation", 1_000, makeEvidence(3, signed))
    }
    expect(reports).toEqual([true, false])
    expect(penalised).toEqual([])
  })
})
