/** Upgrades and rollbacks while some nodes already use the methods that the upgrade adds. */
import { describe, expect, it } from "vitest"
import { NO_BYTES } from "../../src/base/bytes.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { makeNotice } from "../../src/server/engine/calls/abandonment.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import { checkRun, encodeCalls, type SimulateOptions } from "../../src/testing/internal.ts"
import { Checkers } from "../../src/testing/invariants/checkers.ts"
import { formatReason } from "../../src/testing/linearizability/propertyViolation.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../src/wire/messages/message.ts"
import { v1, v3 } from "../sim/bookings.ts"
import { RUNS } from "../sim/protocols.ts"
import { findKnownSeed, scaleSeeds } from "../support/seeds.ts"

const check = (name: string, seed: number, overrides: Partial<SimulateOptions> = {}) => {
  const { calls, property, ...group } = RUNS[name]!
  const byzantine = group.model === "crash" ? 0 : 1
  const options = { ...group, byzantine, choices: encodeCalls(group.spec, calls), crash: true }
  return checkRun({ ...options, seed, faults: "all", ...overrides }, property)
}

describe.each(["versions-crash", "versions-byzantine"])("the simulation %s", (name) => {
  it("blames no correct node, and books each payment once or reports a gap", () => {
    for (let seed = 1; seed <= scaleSeeds(4); seed++)
      expect(check(name, seed).reason).toBeUndefined()
  })

  it("passes a run in which a notice replaces a vote after a rollback", () => {
    findKnownSeed(`a withdrawn vote in ${name}`, 100, (seed) => {
      const { run, reason } = check(name, seed)
      expect(reason).toBeUndefined()
      const { messages } = run.checkers
      return run.correct.some((node) =>
        messages
          .getSent(node)
          ?.some((it) => messages.isWithdrawal(node, makeNotice(it, it.sequence)))
      )
    })
  })

  it("fails if the nodes report no gaps", () => {
    const isGap = ({ kind }: WalEntry) => kind === "gaps"
    const engine = (inner: Engine): Engine => {
      const step: Engine["step"] = (input) =>
        inner
          .step(input)
          .map((output) =>
            output.kind === "store"
              ? { ...output, record: { entries: output.record.entries.filter((it) => !isGap(it)) } }
              : output
          )
      return Object.assign(Object.create(inner) as Engine, { step })
    }
    findKnownSeed(`a silent loss in ${name}`, 100, (seed) =>
      /totality: .* never did/.test(check(name, seed, { decorate: { engine } }).reason ?? "")
    )
  })
})

it("a Byzantine node is upgraded and rolled back like the others", () => {
  findKnownSeed("a Byzantine node that changes its version", 40, (seed) => {
    const { deployments, strategies } = check("versions-byzantine", seed).run
    return deployments.some(({ node, history }) => strategies.has(node) && history.length > 2)
  })
})

it("a node may run a finished Effect again while it is on a stale disk", () => {
  const script: SimulateOptions["script"] = ({ world: { time }, nodes: [node] }) => {
    const copyWhilePending = (): void => {
      if (!node!.running?.engine.status.pendingEffects) return time.after(1, copyWhilePending)
      time.after(30, () => {
        const rollBack = node!.copyDisk()
        const restartAt = (atMs: number, change: () => void) =>
          time.at(atMs, () => {
            change()
            node!.boot()
          })
        restartAt(4_000, () => rollBack(false))
        restartAt(4_500, () => node!.restoreDisk())
      })
    }
    copyWhilePending()
  }
  const options = { faults: "none", protocols: undefined, script, scriptMs: 5_000 } as const
  for (const seed of [2, 3]) expect(check("versions-crash", seed, options).reason).toBeUndefined()
})

describe("a notice with the sequence number of a vote", () => {
  const lane = makeSessionKey(1, new Uint8Array(16))
  const send = (phase: string, isRolledBack: boolean, changes: Partial<PhaseMessage> = {}) => {
    const checkers = new Checkers({
      spec: v3.spec,
      system: makeQuorumSystem([1, 2, 3], "crash"),
      correct: [1, 2, 3],
      members: 3,
      model: "crash",
      durable: true,
      guarantees: { totality: false, quorums: false },
      nowMs: () => 0
    })
    const notice = makeNotice({ lane, index: 1 }, 1)
    const vote = { ...notice, method: getMethodId(`booking.Booking/${phase}`), body: NO_BYTES }
    checkers.wrap(v3.spec, 1)
    checkers.onDurable(1, { entries: [vote] })
    checkers.wrap((isRolledBack ? v1 : v3).spec, 1)
    checkers.onSent(1, { ...notice, ...changes })
    return checkers.violation && formatReason(checkers.violation)
  }

  it("is accepted once the node has started without the vote's phase", () => {
    expect(send("Seal", true)).toBeUndefined()
  })

  it("violates P11 if the node has always had the phase, or it concerns a different call", () => {
    expect(send("Seal", false)).toContain("P11")
    expect(send("Commit", true)).toContain("P11")
    expect(send("Seal", true, { index: 2 })).toContain("P11")
  })
})
