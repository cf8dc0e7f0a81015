/**
 * Tests relayed requests, and signed messages that reference calls which a node has not seen yet.
 * Byzantine nodes reference calls that do not exist, and modify or fabricate requests.
 */
import { describe, expect, it } from "vitest"
import type { Engine } from "../../src/server/engine/engine.ts"
import { wrapRules } from "../../src/server/engine/handlers/rules.ts"
import type { HandlerFunction, MethodSpec } from "../../src/server/engine/types/protocol.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  simulate,
  TRIGGERED_STRATEGIES
} from "../../src/testing/internal.ts"
import { encodeLane } from "../../src/wire/messages/laneKey.ts"
import { causal } from "../support/protocols/causalBroadcast.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { wrapStep } from "./mutations.ts"

const SEEDS = scaleSeeds(7)
/** A node that clients cannot reach, so it learns about calls only from other members. */
const CUT_OFF = 4

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")

/** Records client requests, the calls that correct nodes ran, and the messages that waited. */
class CallRecorder {
  readonly asked = new Set<string>()
  readonly ran: Array<{ readonly node: number; readonly call: string }> = []
  readonly waited = new Set<string>()
  readonly acted = new Set<string>()
  private readonly verifies: boolean

  constructor(verifies: boolean) {
    this.verifies = verifies
  }

  readonly decorate: ReplicaDecorator = {
    engine: (engine: Engine, node) =>
      wrapStep((step) => (input) => {
        if (input.kind !== "request") return step(input)
        const { session, index, body, forged } = input.request
        if (forged !== true) this.asked.add(`${hex(encodeLane(session))}/${index} ${hex(body)}`)
        return node === CUT_OFF ? [] : step(input)
      })(engine, node),
    spec: (spec, node, correct) => ({
      ...spec,
      methods: spec.methods.map((method) =>
        correct ? this.watched(method, node) : inventing(method)
      )
    })
  }

  private watched(method: MethodSpec, node: number): MethodSpec {
    const { handler, proofs, ...rest } = method
    const spec = { ...rest, ...(proofs && { proofs: this.verifies ? proofs : () => [] }) }
    if (method.name === "submit") {
      const run = handler as (it: any) => unknown
      const noting = (it: any): unknown => {
        const { session, index } = it.call
        const call = `${hex(session)}/${index} ${hex(method.input.encode(it.message))}`
        this.ran.push({ node, call })
        return run(it)
      }
      return { ...spec, handler: noting as never }
    }
    if (method.name !== "propose") return { ...spec, handler }
    const noting = (run: HandlerFunction, rule: string) => (it: any) => {
      const step = run(it)
      const name = `${rule} ${node} ${hex(it.call.session)}/${it.call.index} ${it.author}`
      if (step === it.wait) this.waited.add(name)
      else if (this.waited.has(name)) this.acted.add(name)
      return step
    }
    return { ...spec, handler: wrapRules(handler, noting) }
  }

  /** The calls that a correct node executed although no client made them. */
  get invented(): ReadonlyArray<string> {
    return this.ran.flatMap(({ node, call }) => (this.asked.has(call) ? [] : [`${node}: ${call}`]))
  }
}

/** Makes a Byzantine member's proposals depend on nonexistent calls, or on the call itself. */
const inventing = (method: MethodSpec): MethodSpec => {
  if (method.name !== "submit") return method
  const handler = ({ proof, state, call, forward }: any): unknown => {
    const own = `${hex(call.session)}/${call.index}`
    const others = [own, `${hex(call.session)}/${call.index + 1}`, "ff".repeat(22), state.last]
    return forward.propose({ request: proof, after: others[call.index % others.length] })
  }
  return { ...method, handler: handler as never }
}

const OPTIONS = {
  spec: causal,
  // Long values keep a request decodable after one of its bytes is corrupted.
  choices: encodeCalls(causal, { submit: ["a", "b", "c"].map((it) => ({ text: it.repeat(40) })) }),
  ...({ nodes: 4, byzantine: 1, model: "byzantine", crash: true } as const),
  // The coverage thresholds below were chosen for runs without long link delays.
  faults: { delay: false },
  // With fewer calls than the window holds, no call is lost and every call reaches all nodes.
  callsPerClient: 4,
  limits: { bodyBytesMax: 1024, peerInFlightBytesMax: 16_384 },
  guarantees: { totality: true, quorums: true }
}
const runSeed = (seed: number, verifies = true) => {
  const watch = new CallRecorder(verifies)
  // Only the Byzantine nodes of runs with timed faults corrupt requests.
  const without = verifies ? [] : TRIGGERED_STRATEGIES
  const run = simulate({ ...OPTIONS, seed, without, decorate: watch.decorate })
  return { run, watch }
}

describe("simulating request proofs", () => {
  it("holds messages until their dependencies finish, and rejects forged requests", () => {
    const seen = { waited: 0, acted: 0, relayed: 0, forged: 0 }
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { run, watch } = runSeed(seed)
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      expect(watch.invented, `seed ${seed}`).toEqual([])
      seen.waited += watch.waited.size
      seen.acted += watch.acted.size
      seen.relayed += watch.ran.filter(({ node }) => node === CUT_OFF).length
      for (const { running } of run.nodes)
        seen.forged += running?.engine.status.counters["bad_signature"] ?? 0
    }
    // Messages that reference fabricated calls wait indefinitely.
    expect(seen.acted).toBeGreaterThan(SEEDS / 2)
    expect(seen.waited).toBeGreaterThan(seen.acted)
    expect(seen.relayed).toBeGreaterThan(2 * SEEDS)
    expect(seen.forged).toBeGreaterThan(2 * SEEDS)
  })

  it("detects a node that executes fabricated calls because it skips verification", () => {
    const seeds = Array.from({ length: 5 * SEEDS }, (_, i) => i + 1)
    expect(seeds.some((seed) => runSeed(seed, false).watch.invented.length > 0)).toBe(true)
  })
})
