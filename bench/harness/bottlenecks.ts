/** Finds out from a run's measurements whether a setting, and not the protocol, has limited it. */
import type { Decisions } from "../../src/telemetry/decisionMeter.ts"
import type { LoadResult } from "../../src/telemetry/loadGenerator.ts"
import { type Point, resolveAt, type System } from "./experiment.ts"

/** A client's timer and the load generator's clock can differ by this much. */
const CLOCK_SLACK_MS = 5

/** What the experiment does not say about a protocol. */
export interface Traits {
  readonly proposers: "one" | "all"
  readonly hasTimers: boolean
}

export const getTraits = (system: System, point: Point): Traits | undefined => {
  if ("serve" in system) return undefined
  const { timers = {} } = resolveAt(system.protocol, point).spec.stateful ?? {}
  return { proposers: system.proposers ?? "one", hasTimers: Object.keys(timers).length > 0 }
}

const countCalls = (sizes: Decisions["sizes"]): number =>
  sizes.reduce((sum, [calls, count]) => sum + calls * count, 0)

/** @param decisionsByNode the node that has decided the most calls represents the group */
export const findBottlenecks = (
  { nodes, inflight = Infinity, fault, batchMax, deadlineMs, timeoutMs }: Point,
  traits: Traits | undefined,
  { maxUs, slowestErrorMs }: Pick<LoadResult, "maxUs" | "slowestErrorMs">,
  decisionsByNode: ReadonlyArray<Decisions>
) => {
  const [{ sizes, longestGapMs } = { sizes: [], longestGapMs: 0 }] = decisionsByNode.toSorted(
    (a, b) => countCalls(b.sizes) - countCalls(a.sizes)
  )
  const calls = countCalls(sizes)
  // A decision may lack the proposals of a third of the nodes.
  const fullSize = batchMax * (traits?.proposers === "all" ? Math.ceil((2 * nodes) / 3) : 1)
  const warnings = {
    "batches full":
      inflight > batchMax && countCalls(sizes.filter(([size]) => size >= fullSize)) > calls / 2,
    "deadline reached": slowestErrorMs > Math.max(0, deadlineMs - CLOCK_SLACK_MS),
    // An idle group decides nothing either, but then no call has to wait.
    "timeout reached":
      fault === "none" &&
      traits?.hasTimers === true &&
      decisionsByNode.length > 0 &&
      Math.min(longestGapMs, maxUs / 1000) >= timeoutMs
  }
  return {
    callsPerDecision: calls / sizes.reduce((sum, [, count]) => sum + count, 0),
    warnings: Object.entries(warnings).flatMap(([warning, holds]) => (holds ? warning : []))
  }
}
