import { describe, it } from "@effect/vitest"
import { Simulation } from "quorate/testing"
import { RbcNode } from "./rbc.ts"
import { VcbcNode } from "./vcbc.ts"

const calls = { broadcast: [{ data: Uint8Array.of(1) }, { data: new Uint8Array() }] }
const faultySender = { calls, runs: 15, byzantine: [1], allowBlocking: true }

describe("reliable broadcast", () => {
  it.effect("delivers a correct sender's value", () =>
    Simulation.check(RbcNode, { calls, runs: 10, byzantine: [2], leader: 1 })
  )

  it.effect("delivers a Byzantine sender's value on all correct nodes or on none", () =>
    Simulation.check(RbcNode, faultySender, (run) => [
      run.agreement("broadcast", ({ data }) => data),
      run.totality("broadcast")
    ])
  )
})

describe("verifiable consistent broadcast", () => {
  // A node that misses the client's request hears only from the sender, and so never joins.
  it.effect("delivers a correct sender's value", () =>
    Simulation.check(VcbcNode, { calls, runs: 10, byzantine: [2], leader: 1, mayLag: true })
  )

  // A Byzantine sender can send each node a certificate with other signers.
  it.effect("never delivers two values of a Byzantine sender", () =>
    Simulation.check(VcbcNode, { ...faultySender, mayLag: true, repliesMayDiffer: true }, (run) =>
      run.agreement("broadcast", ({ data }) => data)
    )
  )
})
