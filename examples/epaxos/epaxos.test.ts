import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { EPaxosNode } from "./epaxos.ts"
import { clients, isLinearizable } from "./register.ts"

it.effect("EPaxos is linearizable when every node leads commands on one key", () =>
  Simulation.check(EPaxosNode, { nodes: 3, runs: 5, clients }, isLinearizable)
)
