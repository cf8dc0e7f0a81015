/** Tests reply digests, which let all nodes but one send the hash of a large reply. */

import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { recordMarks } from "../../src/base/coverageMark.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { VOUCHED } from "../../src/protocol/stateMachine/client.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../src/testing/internal.ts"
import { PROTOCOLS } from "../sim/protocols.ts"
import { findSeed } from "../support/seeds.ts"
import { wrapStep } from "./mutations.ts"

const BYTES = 4096
const CALLS = 20
const protocol = pbft(store)
const map = StateMachine.client(Store, Pbft)
const put = map.put({ key: "k", value: "v".repeat(BYTES) })
const get = map.get({ key: "k" })
const orderedGet = Pbft.use(({ submit }) =>
  submit(StateMachine.encodeCall(Store.method.get, { key: "k" }), { policy: VOUCHED })
)

/** Returns the mean number of reply bytes that the client receives per call. */
const replyBytes = (call: Effect.Effect<unknown, unknown, any>, more: Partial<SimulateOptions>) => {
  const sum = (calls: number): number => {
    const effect = Effect.gen(function* () {
      yield* put
      for (let i = 0; i < calls; i++) yield* call
    }) as Effect.Effect<unknown, unknown>
    const { failure, errors, traffic } = simulate({
      spec: protocol.spec,
      model: "byzantine",
      nodes: 4,
      byzantine: 0,
      seed: 1,
      // After a long random delay, the client would ask all nodes for full replies.
      sites: { names: ["site"], roundTripMs: [[4]] },
      faults: "none",
      crash: false,
      choices: [],
      programs: [
        (port) => ({
          effect,
          context: protocol["~quorate/Protocol"].client(port) as Context.Context<never>
        })
      ],
      guarantees: { totality: false, quorums: false },
      limits: { bodyBytesMax: LIMITS.bodyBytesMax, digestedBytesMin: LIMITS.digestedBytesMin },
      ...more
    })
    expect([failure, errors]).toEqual([undefined, []])
    return traffic.reduce((bytes, row) => bytes + (row.kind === "reply" ? row.bytes : 0), 0)
  }
  return (sum(CALLS) - sum(0)) / CALLS
}

describe("a PBFT client with a large reply", () => {
  it("receives one full copy for a read", () => {
    expect(replyBytes(get, {})).toBeLessThan(1.1 * BYTES)
  })

  it("receives one tentative and one final full copy for an ordered operation", () => {
    expect(replyBytes(orderedGet, {})).toBeLessThan(2.3 * BYTES)
  })

  it("falls back to the other nodes if the designated node is Byzantine or silent", () => {
    const lie = (body: Uint8Array) => body.map((byte) => byte ^ 1)
    for (const toClient of [lie, () => undefined])
      findSeed("a call that designates the faulty node", 30, (seed) => {
        const marks = recordMarks(() => {
          const bytes = replyBytes(get, { seed, byzantine: [2], attack: { toClient } })
          // The client designates the faulty node once and avoids it afterward.
          expect(bytes).toBeLessThan(1.5 * BYTES)
        })
        return marks.has("full replies requested from all nodes")
      })
  })
})

/** An injected bug: the node sends a digest even when the client requests the full reply. */
const neverWhole = wrapStep((step) => (input) => {
  if (input.kind !== "request") return step(input)
  return step({ ...input, request: { ...input.request, designated: 1 } })
})

it("the simulator detects nodes that ignore requests for a full reply", () => {
  const { spec, model, nodes, guarantees, calls } = PROTOCOLS["reliable-broadcast"]!
  const choices = encodeCalls(spec, calls)
  const run = (seed: number, engine?: typeof neverWhole) =>
    simulate({
      spec,
      model,
      nodes,
      guarantees,
      choices,
      seed,
      decorate: engine === undefined ? {} : { engine },
      faults: "all",
      crash: true,
      byzantine: [1],
      limits: { digestedBytesMin: 0 }
    }).failure
  const seeds = Array.from({ length: 20 }, (_, i) => i + 1)
  const found = seeds.find((seed) => run(seed, neverWhole)?.includes("never completed"))
  expect(found).toBeDefined()
  // Without the bug the same seed passes.
  expect(run(found!)).toBeUndefined()
})
