/**
 * Simulates groups whose learners trust different nodes. The simulator must enforce exactly the
 * guarantees of the learner graph.
 */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import type { QuorumRule } from "quorate"
import { type Attack, Simulation } from "quorate/testing"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../src/testing/internal.ts"

const all = (...of: QuorumRule["of"]): QuorumRule => ({ needed: of.length, of })
const two = (...of: QuorumRule["of"]): QuorumRule => ({ needed: 2, of })
const oneOf = (...of: QuorumRule["of"]): QuorumRule => ({ needed: 1, of })

/** Node 3 chooses the text, and each node delivers it once its learner's quorum agrees. */
const chosenBy3 = (deliver: (text: string, self: number) => string | undefined) =>
  ReliableBroadcast.protocol({
    broadcast: ({ message, self, forward, wait }) => (self === 3 ? forward.echo(message) : wait),
    echo: ({ message, author, forward, wait }) => (author === 3 ? forward.ready(message) : wait),
    ready: {
      agreeOn: (m) => m.text,
      each: ({ votes, system, self, reply, wait }) => {
        const text = votes.agreed(system.quorum) ? deliver(votes.value, self) : undefined
        return text === undefined ? wait : reply({ text })
      }
    }
  })
const Chosen = chosenBy3((text) => text)

const encodeText = (text: string) => Bracha.spec.methods[0]!.input.encode({ text })
/** Node 3 equivocates by sending one value to the red nodes and another to the blue nodes. */
const twoFaced: Attack.Attack = { toMember: ({ to }) => encodeText(to < 3 ? "red" : "blue") }

const calls = { broadcast: [{ text: "a" }] }
const redAndBlue = {
  ...({ nodes: 5, runs: 2, calls, faults: "none" } as const),
  byzantine: { nodes: [3], attack: twoFaced },
  learners: { red: { quorum: two(1, 2, 3) }, blue: { quorum: two(3, 4, 5) } },
  agree: [
    { learners: ["red"], while: all(1, 2) },
    { learners: ["blue"], while: all(4, 5) }
  ]
}
const getFailure = <E extends { readonly reason: string }>(check: Effect.Effect<unknown, E>) =>
  Effect.map(Effect.flip(check), ({ reason }) => reason)

it.effect("a run passes if learners disagree where the learner graph allows it", () =>
  Effect.gen(function* () {
    const seen: { [learner: string]: unknown } = {}
    yield* Simulation.check(Chosen, redAndBlue, (run) => {
      const texts = run.replies("broadcast").map(({ message }) => message.text)
      seen[run.learners.join()] = [run.byzantine, ...new Set(texts)]
      return [run.agreement("broadcast", ({ text }) => text), run.replied("broadcast", 2)]
    })
    expect(seen).toEqual({ red: [[3], "red"], blue: [[3], "blue"] })
  })
)

it.effect("a run fails if learners disagree where the learner graph requires agreement", () =>
  Effect.gen(function* () {
    const together = { learners: ["red", "blue"], while: all(1, 2, 4, 5) }
    const agree = [...redAndBlue.agree, together]
    const why = yield* getFailure(Simulation.check(Chosen, { ...redAndBlue, agree }))
    expect(why).toMatch(/agreement: node \d replied to call/)
  })
)

it.effect("a run fails if two nodes of the same learner disagree", () =>
  Effect.gen(function* () {
    const Odd = chosenBy3((text, self) => (self === 5 ? "odd" : text))
    const why = yield* getFailure(Simulation.check(Odd, redAndBlue))
    expect(why).toMatch(/agreement: node [45] replied to call/)
  })
)

it("a run fails if a learner never decides, unless allowBlocking is set", () => {
  const { spec } = chosenBy3((text, self) => (self > 3 ? undefined : text))
  const options: SimulateOptions = {
    ...redAndBlue,
    spec,
    model: "byzantine",
    seed: 1,
    clients: 2,
    callsPerClient: 1,
    byzantine: [3],
    byzantineSpec: spec,
    attack: twoFaced,
    crash: false,
    choices: encodeCalls(spec, calls),
    guarantees: { totality: false, quorums: false }
  }
  expect(simulate(options).failure).toMatch(/liveness: call \d+ .* never completed/)
  const { failure, completed } = simulate({ ...options, allowBlocking: true })
  expect([failure, completed]).toEqual([undefined, 1])
})

it.effect("run.totality rejects allowBlocking in a group with learners", () =>
  Effect.gen(function* () {
    const options = { ...redAndBlue, allowBlocking: true }
    const check = Simulation.check(Chosen, options, (run) => run.totality("broadcast"))
    expect(String(yield* Effect.exit(check))).toContain("run.totality cannot check a group")
  })
)

const quorum = all(two(1, 2, 3), two(4, 5, 6))
const organizations = {
  nodes: 6,
  byzantine: [4, 5, 6],
  runs: 2,
  calls,
  learners: { ours: { quorum }, theirs: { quorum } },
  agree: [{ learners: ["ours", "theirs"], while: oneOf(all(1, 2, 3), all(4, 5, 6)) }]
}

it.effect("learners agree even if all nodes of one of two organizations are Byzantine", () =>
  Simulation.check(Bracha, organizations, (run) => {
    expect([run.byzantine, run.learners]).toEqual([
      [4, 5, 6],
      ["ours", "theirs"]
    ])
    return run.agreement("broadcast", ({ text }) => text)
  })
)
