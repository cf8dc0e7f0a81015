import { expect, it } from "vitest"
import type { Fault } from "./experiment.ts"
import { FAULT_PATTERN, planFault } from "./faults.ts"

const GROUP = { nodes: 7, f: 2, hasLeader: true }

it.each<[Fault, object]>([
  ["none", { kind: "none", nodes: [] }],
  ["crash", { kind: "crash", nodes: [1], isFromStart: false }],
  ["pause:leader+3", { kind: "pause", nodes: ["leader", 3] }],
  ["byzantine:2+2@start", { kind: "byzantine", nodes: [2], isFromStart: true }],
  ["crash:f", { nodes: ["leader", "other"] }],
  ["crash:f@start", { nodes: [1, "other"] }]
])("planFault parses %s", (fault, plan) => {
  expect(planFault(fault, GROUP)).toMatchObject(plan)
})

it.each<[Fault, object, string]>([
  ["crash:1+2+3", {}, "tolerates fewer than 3"],
  ["crash:8", {}, "no node 8"],
  ["crash:leader@start", {}, "no leader at the start"],
  ["crash:leader", { hasLeader: false }, "reports no leader"],
  ["crash:f", { f: undefined }, "unknown"]
])("planFault rejects %s for %j", (fault, group, reason) => {
  expect(planFault(fault, { ...GROUP, ...group })).toContain(reason)
})

it.each(["flood", "none:1", "crash:", "crash:f+1", "crash@end"])("%s is not a fault", (text) => {
  expect(text).not.toMatch(FAULT_PATTERN)
})
