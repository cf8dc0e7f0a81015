/** Checks in virtual time that no baseline has a private limit in place of the experiment's. */
import { describe, expect, it } from "vitest"
import { findBottlenecks, getTraits } from "../harness/bottlenecks.ts"
import type { Experiment, ProtocolSystem } from "../harness/experiment.ts"
import { type FaultPlan, planFault } from "../harness/faults.ts"
import { simulate } from "../harness/host/simulate.ts"
import { listPoints } from "../harness/plan.ts"
import { baselines } from "./index.ts"

const sites = { names: ["a"], roundTripMs: [[20]] }
const SETTINGS = { warmupSeconds: 0.01, seconds: 0.1, sites, costUs: { message: 0.01 } }

describe.each(Object.entries(baselines))("the baseline %s", (name, system) => {
  const getPoint = (settings: Partial<Experiment>) =>
    listPoints({ systems: { system }, inflight: [1], ...settings })[0]!
  const measure = async (settings: Partial<Experiment>) => {
    const point = getPoint(settings)
    const fault = planFault(point.fault, { nodes: point.nodes, f: 1, hasLeader: false })
    const result = await simulate(system as ProtocolSystem, point, SETTINGS, fault as FaultPlan)
    const traits = getTraits(system, point)
    return { ...result, ...findBottlenecks(point, traits, result, result.decisionsByNode) }
  }

  it("fills its batches up to batchMax, and warns of it", async () => {
    const proposers = (system as ProtocolSystem).proposers === "all" ? 4 : 1
    const inflight = [name === "mysticeti" ? 48 : 8]
    const { callsPerDecision, warnings } = await measure({ batchMax: 2, inflight })
    expect(callsPerDecision / proposers).toBeCloseTo(2, 0)
    expect(warnings).toEqual(["batches full"])
  })

  it("gives up on a call after deadlineMs", () =>
    expect(measure({ deadlineMs: 15 })).rejects.toThrow(/deadline_exceeded/))

  it("waits timeoutMs for an unresponsive leader, if it has one", async () => {
    const { maxUs } = await measure({ timeoutMs: 2_500, deadlineMs: 9_000, fault: ["pause:f"] })
    expect(maxUs).toBeLessThan(Infinity)
    expect(maxUs >= 2_500_000).toBe(name !== "honeyBadger")
  })

  it("rejects a batchMax that does not fit in every baseline's proposal", () => {
    expect(() => getPoint({ payloadBytes: [4_096] })).toThrow("calls of 4096 bytes; lower")
  })
})
