/**
 * Signed messages that refer to calls which a node does not know yet, and requests that members
 * relay. Byzantine nodes refer to calls that do not exist, and change or invent requests.
 */
import { describe, expect, it } from "vitest"
import { encodeCalls, type ReplicaDecorator, simulate } from "#internal/testing"
import type { Engine } from "../../src/server/engine.ts"
import { wrapRules } from "../../src/server/handlers/rules.ts"
import type { HandlerFunction, MethodSpec } from "../../src/server/types/protocol.ts"
import { encodeLane } from "../../src/wire/messages/laneKey.ts"
import { causal } from "../support/causalBroadcast.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { wrapStep } from "./mutations.ts"

const SEEDS = scaleSeeds(7)
/** A node that clients do not reach. It learns of calls only from members. */
const CUT_OFF = 4

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")

/** Records the requests of clients, the calls that correct nodes ran, and messages that waited. */
class Watch {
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
    const spec = { ...rest, ...(this.verifies && proofs && { proofs }) }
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

  /** Calls that ran at correct nodes, and that no client made. */
  get invented(): ReadonlyArray<string> {
    return this.ran.flatMap(({ node, call }) => (this.asked.has(call) ? [] : [`${node}: ${call}`]))
  }
}

/** A member that names calls as finished which do not exist, or which are the present call. */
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
  // Long texts, so that a request can still be decoded after a byte was changed.
  choices: encodeCalls(causal, { submit: ["a", "b", "c"].map((it) => ({ text: it.repeat(40) })) }),
  ...({ nodes: 4, byzantine: 1, model: "byzantine", crash: true } as const),
  // The coverage thresholds below were chosen for runs without long link delays.
  faults: { delay: false },
  // Fewer calls than a window, so that no call is given up, and each reaches all nodes.
  callsPerClient: 4,
  limits: { bodyBytesMax: 1024, peerInFlightBytesMax: 16_384 },
  guarantees: { totality: true, quorums: true }
}
const tried = (seed: number, verifies = true) => {
  const watch = new Watch(verifies)
  const run = simulate({ ...OPTIONS, seed, decorate: watch.decorate })
  return { run, watch }
}

describe("in the simulator", () => {
  it("signed messages wait for the calls that they refer to, and Byzantine nodes relay", () => {
    const seen = { waited: 0, acted: 0, relayed: 0, forged: 0 }
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { run, watch } = tried(seed)
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      expect(watch.invented, `seed ${seed}`).toEqual([])
      seen.waited += watch.waited.size
      seen.acted += watch.acted.size
      seen.relayed += watch.ran.filter(({ node }) => node === CUT_OFF).length
      for (const { core } of run.nodes) seen.forged += core?.engine.counters["bad_signature"] ?? 0
    }
    // Some messages refer to invented calls, and wait for ever.
    expect(seen.acted).toBeGreaterThan(SEEDS / 2)
    expect(seen.waited).toBeGreaterThan(seen.acted)
    expect(seen.relayed).toBeGreaterThan(2 * SEEDS)
    expect(seen.forged).toBeGreaterThan(2 * SEEDS)
  })

  it("a node that does not check proofs is found to run calls that nobody made", () => {
    const seeds = Array.from({ length: 5 * SEEDS }, (_, i) => i + 1)
    expect(seeds.some((seed) => tried(seed, false).watch.invented.length > 0)).toBe(true)
  })
})
