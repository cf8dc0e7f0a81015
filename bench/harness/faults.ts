/** Parses the faults of an experiment, such as `crash:leader` or `pause:2+3@start`. */
import type { Fault as SimulatedFault } from "../../src/testing/measure.ts"
import type { Fault } from "./experiment.ts"

export const FAULT_PATTERN =
  /^(?:none|(crash|pause|byzantine)(?::(f|(?:leader|\d+)(?:\+\d+)*))?(@start)?)$/

/** A fault whose nodes have been checked against a group. It can be sent as JSON. */
export interface FaultPlan {
  readonly kind: "none" | "crash" | "pause" | "byzantine"
  readonly nodes: ReadonlyArray<SimulatedFault["node"]>
  /** Whether the fault precedes the warm-up instead of the measurement. */
  readonly isFromStart: boolean
}

interface Target {
  readonly nodes: number
  /** The number of faults that the group tolerates, which is unknown for an external system. */
  readonly f: number | undefined
  readonly hasLeader: boolean
}

/** Returns the plan, or the reason why the group cannot have this fault. */
export const planFault = (fault: Fault, { nodes, f, hasLeader }: Target): FaultPlan | string => {
  const [, kind, list = "1", start] = FAULT_PATTERN.exec(fault)!
  if (kind === undefined) return { kind: "none", nodes: [], isFromStart: false }
  const plan = { kind: kind as FaultPlan["kind"], isFromStart: start !== undefined }
  if (list === "f") {
    if (!f) return "the group's f is 0 or unknown"
    // Sparing the leader would spare the protocol its failover. By convention, node 1 leads first.
    const leader = hasLeader && !plan.isFromStart ? "leader" : 1
    return { ...plan, nodes: [leader, ...Array.from({ length: f - 1 }, () => "other" as const)] }
  }
  const chosen = [...new Set(list.split("+").map((it) => (it === "leader" ? it : Number(it))))]
  if (chosen.includes("leader") && !hasLeader) return "the system reports no leader"
  if (chosen.includes("leader") && start !== undefined) return "there is no leader at the start"
  const unknown = chosen.find((it) => it !== "leader" && (it < 1 || it > nodes))
  if (unknown !== undefined) return `the group has no node ${unknown}`
  if (chosen.length > (f ?? nodes - 1)) return `the group tolerates fewer than ${chosen.length}`
  return { ...plan, nodes: chosen }
}
