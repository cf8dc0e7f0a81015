/** Per-recipient messages, and the failure that a dropped message causes in each kind of phase. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker, Simulation } from "quorate/testing"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import type { LaneSpec, PhaseSpec } from "../../src/server/engine/types/protocol.ts"

/** Each node answers each other node's echo with a message that names the recipient. */
const makeAnswers = (perNode: boolean) =>
  ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: ({ author, forward }) => forward.ready({ text: `for node ${author}` }, { to: author }),
    ready: {
      perNode,
      heard: {
        all: ({ votes, self, seen, system, reply, wait }) => {
          if (votes.all.some(({ message }) => message.text !== `for node ${self}`))
            throw new Error("received another node's message")
          return seen("echo").heard(system.all) ? reply({ text: "done" }) : wait
        }
      }
    }
  })

const calls = { broadcast: [{ text: "a" }] }
const small = { nodes: 2, calls }
const holds = () => ({ holds: true }) as const

describe("a perNode phase", () => {
  it.effect("delivers each node's own message", () =>
    Simulation.check(makeAnswers(true), { nodes: 4, runs: 1, faults: "none", calls }, (run) =>
      run.replied("broadcast", 4)
    )
  )

  it.effect("delivers each node's own message in every interleaving with a restart", () =>
    Effect.gen(function* () {
      const result = yield* ModelChecker.check(
        makeAnswers(true),
        { ...small, crashes: 1 },
        (group) => group.agreement("broadcast", ({ text }) => text)
      )
      expect(result.isComplete).toBe(true)
    })
  )
})

interface Kind {
  readonly phase?: PhaseSpec
  readonly signed?: boolean
  readonly lane?: LaneSpec
}

/** Each echo makes a node broadcast a different `ready` message, in a phase of the given kind. */
const makeFickle = ({ phase, signed = false, lane }: Kind) => {
  const protocol = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: ({ author, forward }) => forward.ready({ text: `from node ${author}` }),
    ready: () => []
  })
  const handler = { each: () => [], ...phase, ...(lane && { lane: "slots", index: () => 1 }) }
  const methods = protocol.spec.methods.map((method) =>
    method.name === "ready" ? { ...method, signed, handler } : method
  )
  const stateful = lane && { stateful: { lanes: { slots: lane } } }
  return { ...protocol, spec: { ...protocol.spec, methods, ...stateful } }
}

const KINDS: ReadonlyArray<readonly [string, Kind]> = [
  ["an ordinary phase", {}],
  ["a perNode phase", { phase: { perNode: true } }],
  ["a sendBeforeSync phase", { phase: { sendBeforeSync: true } }],
  ["a signed phase", { signed: true }],
  ["a lane", { lane: { window: 1 } }],
  ["a lane that keeps only the latest round", { lane: { rounds: "latest" } }]
]
const DROPPED = /dropped a second value .*in round 0 of rb\.v1\.ReliableBroadcast\/Ready; /

describe("a conflicting message", () => {
  it.effect.each(KINDS)("fails a simulation in %s", ([, kind]) =>
    Effect.gen(function* () {
      const options = { ...small, runs: 1, faults: "none" } as const
      const found = yield* Effect.flip(Simulation.check(makeFickle(kind), options, holds))
      expect(found.reason).toMatch(DROPPED)
      expect(found.reason).toMatch(/in (call \d+|slots\/1), node \d dropped/)
      expect(found.message).toContain("handlers do not forward conflicting values")
    })
  )

  it.effect.each(KINDS)("fails a model check in %s", ([, kind]) =>
    Effect.gen(function* () {
      const found = yield* Effect.flip(ModelChecker.check(makeFickle(kind), small, holds))
      expect(found.message).toMatch(DROPPED)
    })
  )

  it.effect("suggests perNode if the values have different recipients", () =>
    Effect.gen(function* () {
      const options = { ...small, runs: 1, faults: "none" } as const
      const found = yield* Effect.flip(Simulation.check(makeAnswers(false), options, holds))
      expect(found.reason).toContain('set "perNode: true" on the phase')
    })
  )
})
