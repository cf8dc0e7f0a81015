/**
 * In these protocols, every failed attempt to decide uses up an index or a round of a lane. They
 * must recover once attempts can succeed again, however many have failed.
 */

import { describe, expect, it } from "vitest"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import { flattenStep } from "../../src/server/engine/types/directive.ts"
import type { LaneSpec, ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { encodeCalls, type ScriptContext, simulate } from "../../src/testing/internal.ts"
import { RUNS } from "../sim/protocols.ts"

interface Case {
  readonly name: string
  readonly lane: string
  /** A smaller lane, which fills up sooner. */
  readonly size: LaneSpec
  /** Changes a directive so that nothing is decided, as a slow network could. */
  readonly obstruct: (directive: any, context: any) => object
}

const withhold = (phase: string) => (directive: any) =>
  directive.method === phase ? { ...directive, to: [] } : directive

/** Two of four nodes support each leader, which suffices neither to commit it nor to skip it. */
const splitSupport = (directive: any, { self, system, state }: any) => {
  if (directive.method !== "propose" || directive.message.round === 1) return directive
  const { round, parents } = directive.message
  const below = [...state.dag.get(round - 1).values()]
  if (below.length < 4) return []
  const leader = below.find(({ author }) => author === system.member((round - 1) % 4))
  const isKept = ({ digest }: any) =>
    (self - leader.author + 4) % 4 < 2 || digest.toString("hex") !== leader.id
  return { ...directive, message: { ...directive.message, parents: parents.filter(isKept) } }
}

const CASES: ReadonlyArray<Case> = [
  { name: "simplex", lane: "views", size: { window: 8 }, obstruct: withhold("propose") },
  { name: "mysticeti", lane: "dag", size: { window: 20 }, obstruct: splitSupport },
  { name: "tendermint", lane: "heights", size: { rounds: 3 }, obstruct: withhold("propose") },
  { name: "hetpaxos", lane: "slots", size: { rounds: 4 }, obstruct: withhold("propose") },
  {
    name: "hotstuff",
    lane: "blocks",
    size: { window: 8 },
    // Each view certifies one block, but a commit needs three.
    obstruct: (directive) =>
      directive.message?.justify?.round === directive.message?.view
        ? withhold("propose")(directive)
        : directive
  },
  {
    name: "raft",
    lane: "log",
    size: { window: 8 },
    // Each leader appends a no-op, and loses its term before it has replicated the entry.
    obstruct: (directive, { self }) =>
      directive.method === "appendEntries" ? { ...directive, to: [self] } : directive
  }
]
const HEALS_MS = 4_000

const run = (
  { name, lane, size, obstruct }: Case,
  options: { grows: boolean; restarts?: true }
) => {
  const { calls, spec: original, ...group } = RUNS[name]!
  const { lanes } = original.stateful!
  const { grows, ...declared } = lanes![lane]!
  const small = { ...declared, ...size, ...(options.grows && grows && { grows }) }
  const stateful = { ...original.stateful, lanes: { ...lanes, [lane]: small } }
  let isObstructed = true
  const hurry = (it: any) => (it.kind === "setTimer" ? { ...it, ms: Math.min(it.ms / 10, 99) } : it)
  const spec: ProtocolSpec = wrapHandlers({ ...original, stateful }, (handler) => (context) => {
    const step = handler(context)
    const change = (it: any) => hurry(obstruct(it, context))
    return isObstructed ? flattenStep(step).map(change) : step
  })
  const script = ({ world: { time }, nodes }: ScriptContext) =>
    time.after(HEALS_MS, () => {
      isObstructed = false
      if (options.restarts !== true) return
      for (const node of nodes) node.crash()
      time.after(300, () => {
        for (const node of nodes) node.boot()
      })
    })
  return simulate({
    ...group,
    spec,
    choices: encodeCalls(spec, calls),
    faults: "none",
    crash: false,
    byzantine: 0,
    sites: { names: ["here"], roundTripMs: [[4]] },
    clients: 1,
    callsPerClient: 2,
    seed: 1,
    scriptMs: HEALS_MS + 500,
    script
  }).failure
}

describe.each(CASES)("$name with a full lane", (protocol) => {
  it("recovers", () => expect(run(protocol, { grows: true })).toBeUndefined())

  it("recovers after every node has restarted", () =>
    expect(run(protocol, { grows: true, restarts: true })).toBeUndefined())

  it("would stall if the lane could not grow", () =>
    expect(run(protocol, { grows: false })).toMatch(/liveness|invalid round/))
})
