import { describe, it } from "@effect/vitest"
import { Quorum } from "quorate"
import { allCompleted, Simulation } from "quorate/testing"
import { Vcbc } from "../../gen/vcbc/v1/vcbc_quorate.ts"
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
  // A node joins a call only if it has the request, or votes from f + 1 members. In this protocol,
  // it hears only from the sender, so the client retries until every correct node has replied.
  const quorums = { correct: { needed: 3, of: [1, 3, 4] } }
  const clients = calls.broadcast.map((value) =>
    Vcbc.use(({ broadcast }) =>
      broadcast(value, { policy: Quorum.named("correct"), timeout: 300_000 })
    )
  )
  it.effect("delivers a correct sender's value", () =>
    Simulation.check(VcbcNode, { clients, quorums, runs: 10, byzantine: [2], leader: 1 }, (run) =>
      allCompleted(run.calls)
    )
  )

  // A Byzantine sender can send each node a certificate with other signers.
  it.effect("never delivers two values of a Byzantine sender", () =>
    Simulation.check(VcbcNode, { ...faultySender, mayLag: true, repliesMayDiffer: true }, (run) =>
      run.agreement("broadcast", ({ data }) => data)
    )
  )
})
