/** Tests causal dependencies between messages, under all faults and with an equivocating node. */
import { expect, it } from "vitest"
import { recordMarks } from "../../src/base/coverageMark.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import { encodeCalls, simulate } from "../../src/testing/internal.ts"
import { Graph } from "../sim/dagProtocol.ts"
import { jsonCodec } from "../sim/sumProtocol.ts"
import { scaleSeeds } from "../support/seeds.ts"

const toMember = ({ to, body }: { readonly to: number; readonly body: Uint8Array }) =>
  jsonCodec.encode({ ...jsonCodec.decode(body), text: `for ${to}` })

/** Returns the IDs of each correct node's final messages, and the messages by correct authors. */
const run = (seed: number) => {
  const engines = new Map<number, Engine>()
  const { failure, correct } = simulate({
    spec: Graph,
    model: "byzantine",
    nodes: 4,
    byzantine: 1,
    seed,
    faults: "all",
    choices: encodeCalls(Graph, { ask: [{}] }),
    clients: 1,
    crash: true,
    attack: { toMember },
    guarantees: { totality: false, quorums: false },
    // A disk may stall until after the last fault.
    scriptMs: 8_000,
    decorate: {
      engine: (engine, node) => {
        engines.set(node, engine)
        return engine
      }
    }
  })
  const kept = correct.map((node) => {
    const [protocol] = engines.get(node)!.state.handlers.protocols.values()
    return [...(protocol!.state as Graph).slots.values()].flatMap((slot) => [...slot.values()])
  })
  const needed = kept.flat().filter(({ author }) => correct.includes(author))
  return { failure, kept: kept.map((some) => new Set(some.map(({ name }) => name))), needed }
}

it("every correct node receives all correct nodes' messages, after their dependencies", () => {
  // Only some runs contain a reference to a conflicting value, so try seeds until one does.
  let conflicts = 0
  for (let seed = 1; seed <= scaleSeeds(1) || (conflicts === 0 && seed <= 10); seed++) {
    const marks = recordMarks(() => {
      const { failure, kept, needed } = run(seed)
      expect([seed, failure]).toEqual([seed, undefined])
      expect(needed.length).toBeGreaterThan(0)
      for (const names of kept) expect(needed.every(({ name }) => names.has(name))).toBe(true)
    })
    conflicts += marks.get("dependencies: conflicting value") ?? 0
  }
  expect(conflicts).toBeGreaterThan(0)
})
