/** Tests the state checker, which compares each node's state with a sequential execution. */
import { describe, expect, it } from "vitest"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import {
  crashAt,
  encodeCalls,
  listCrashPoints,
  type ReplicaDecorator,
  type SimulateOptions
} from "../../src/testing/internal.ts"
import { PROTOCOLS } from "../sim/protocols.ts"
import { SCENARIOS } from "../sim/scenarios.ts"
import { Sum } from "../sim/sumProtocol.ts"
import { findSeed } from "../support/seeds.ts"
import { findFirstFailure, wrapStep } from "./mutations.ts"

const { stateMachine } = Sum.stateful!
/** A sum with empty replies, so that only its state can reveal a bug. */
const Mute: ProtocolSpec = {
  ...Sum,
  stateful: {
    ...Sum.stateful,
    stateMachine: {
      ...stateMachine!,
      apply: (state, command, context) => {
        stateMachine!.apply(state, command, context)
        return {}
      }
    }
  }
}
const options: Omit<SimulateOptions, "seed"> = {
  spec: Mute,
  nodes: 3,
  byzantine: 0,
  model: "crash",
  faults: "all",
  crash: true,
  choices: encodeCalls(Mute, PROTOCOLS["sum"]!.calls),
  guarantees: { totality: true, quorums: true }
}

describe("the state checker", () => {
  it("detects a node that skips a command, even though no reply reveals it", () => {
    const spec = (it: ProtocolSpec, node: number): ProtocolSpec => {
      const { apply } = it.stateful!.stateMachine!
      const lossy: typeof apply = (state, command, context) =>
        node === 2 && context.index === 3 ? {} : apply(state, command, context)
      return {
        ...it,
        stateful: { ...it.stateful, stateMachine: { ...it.stateful!.stateMachine!, apply: lossy } }
      }
    }
    const found = findFirstFailure({ ...options, decorate: { spec } }, 20)
    expect(found?.failure).toMatch(
      /state: at slots\/\d+, node 2 holds .*, but a sequential execution/
    )
    expect(findFirstFailure(options, 20)?.failure).toBeUndefined()
  })

  it("detects a node that recovers an installed snapshot at the wrong index", () => {
    const stale: ReplicaDecorator = {
      // Paxos compares state digests, and would halt the node before the checker sees its state.
      spec: (it) => {
        const { onStateDigest: _, ...stateful } = it.stateful!
        return { ...it, stateful }
      },
      engine: wrapStep((step) => (input) => {
        if (input.kind !== "replay") return step(input)
        const entries = input.record.entries.map((entry) =>
          entry.kind === "installed" ? { ...entry, index: entry.index + 1 } : entry
        )
        return step({ ...input, record: { entries } })
      })
    }
    // The bug shows only if the index after the snapshot changes the state.
    findSeed("a restart from a misplaced snapshot", 10, (seed) => {
      const scenario = { ...SCENARIOS["state transfer"]!(seed), decorate: stale }
      const points = listCrashPoints(scenario).filter(({ node }) => node === 3)
      const wrong = /state: at slots\/\d+, node 3 holds .*, but a sequential execution/
      const sample = points.filter((_, at) => at % 20 === 0)
      return sample.some((point) => wrong.test(crashAt(scenario, point).failure ?? ""))
    })
  })
})
