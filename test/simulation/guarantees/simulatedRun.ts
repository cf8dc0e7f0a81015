/** Runs a conformance scenario in the simulator, adding the simulator's own faults. */

import type { Engine } from "../../../src/server/engine/engine.ts"
import {
  type ReplicaDecorator,
  type ScriptContext,
  simulate
} from "../../../src/testing/internal.ts"
import { toCallKey } from "../../../src/testing/invariants/callKey.ts"
import { isSession } from "../../../src/wire/messages/laneKey.ts"
import type { CheckedRun, CheckedRunOptions, Coverage } from "../../support/sockets/checkedRun.ts"
import { wrapStep } from "../mutations.ts"

export type Scenario = Omit<CheckedRunOptions, "network" | "seed">

/** How long the stuck node is partitioned. The partition outlasts all other faults. */
const STUCK_MS = 4_000

export const runSimulated = (scenario: Scenario, seed: number): CheckedRun => {
  const {
    protocol: { spec },
    nodes,
    model,
    guarantees,
    choices,
    garbled = [],
    faults
  } = scenario
  const { stuck, cancels, throws } = faults
  const tally = { rewinds: 0, early: 0, sizeChecks: 0 }
  const dropped: { [reason: string]: number } = {}
  const engines: Array<Engine> = []
  const engine: ReplicaDecorator["engine"] = (it, node) => {
    engines.push(it)
    return counting(tally)(it, node)
  }
  const over: ReplicaDecorator["spec"] = (spec, node) =>
    node === throws?.node ? throws.wrapProtocol(spec) : spec
  const script = ({ world, nodes }: ScriptContext): void => {
    for (const { node } of nodes) {
      if (stuck === undefined || node === stuck) continue
      world.network.cut(stuck, node, STUCK_MS)
    }
  }
  const run = simulate({
    spec,
    nodes,
    model,
    guarantees,
    choices,
    seed,
    script,
    scriptMs: STUCK_MS,
    byzantine: garbled.length,
    faults: "all",
    decorate: { engine, spec: over },
    ...(cancels !== undefined && { behavior: { cancels } }),
    // A node whose handlers throw counts as faulty, so no other node may lose its disk.
    crash: throws === undefined,
    expectedThrows: throws && /as planned/
  })
  for (const { counters } of engines.map(({ status }) => status)) {
    for (const [reason, count] of Object.entries(counters)) {
      dropped[reason] = (dropped[reason] ?? 0) + count
    }
  }
  const { checkers, breaks } = run
  const seen: Coverage = {
    ...tally,
    dropped,
    answered: checkers.completedCalls,
    records: checkers.records,
    reconnects: breaks,
    boots: run.nodes.reduce((sum, { boots }) => sum + boots, 0),
    refused: breaks,
    canceled: checkers.calls.filter(({ result }) => result === undefined).length
  }
  return { failure: run.failure, seen }
}

const counting = (tally: { rewinds: number; early: number; sizeChecks: number }) => {
  const known = new Set<string>()
  return wrapStep((step) => (input) => {
    tally.sizeChecks++
    if (input.kind === "request") known.add(toCallKey(input.request.session, input.request.index))
    if (input.kind === "message") {
      const { message } = input
      if (message.kind === "rewind") tally.rewinds++
      const session = message.kind === "phase" && isSession(message.lane)
      if (session && !known.has(toCallKey(message.lane, message.index))) tally.early++
    }
    return step(input)
  })
}
