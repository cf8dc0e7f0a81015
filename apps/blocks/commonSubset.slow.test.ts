import { it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { CommonSubsetNode } from "./commonSubset.ts"

const calls = { propose: [{ data: Uint8Array.of(1) }, { data: Uint8Array.of(2) }] }

it.effect("correct nodes output the same proposals when one node is Byzantine", () =>
  Simulation.check(CommonSubsetNode, { nodes: 4, byzantine: 1, runs: 4, calls }, (run) => [
    run.agreement("propose", ({ proposals }) =>
      proposals.map(({ proposer, data }) => `${proposer}: ${data}`).join("; ")
    ),
    run.totality("propose")
  ])
)
