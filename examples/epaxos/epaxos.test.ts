import { it } from "@effect/vitest"
import { Effect } from "effect"
import { allCompleted, Simulation } from "quorate/testing"
import { EPaxosNode } from "./epaxos.ts"
import { clients, isLinearizable, swap } from "./register.ts"

it.effect("EPaxos is linearizable when every node leads commands on one key", () =>
  Simulation.check(EPaxosNode, { nodes: 3, runs: 5, clients }, isLinearizable)
)

it.effect("EPaxos rejects a command that would not fit in every phase, and continues", () => {
  const client = Effect.andThen(Effect.flip(swap(1, "k", "x".repeat(65_435))), clients[0]!)
  const options = { nodes: 3, runs: 1, faults: "none", clients: [client] } as const
  return Simulation.check(EPaxosNode, options, (run) => allCompleted(run.operations))
})
