/** Simulates reliable broadcast under all faults, and injects bugs that must be detected. */
import { Context, Effect } from "effect"
import { describe, expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Simulation } from "../../src/testing/index.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  type SimulateOptions,
  simulate
} from "../../src/testing/internal.ts"
import { scaleSeeds } from "../support/seeds.ts"
import {
  findFirstFailure,
  ignoresRetransmits,
  quorumOneShort,
  replyBeforeDurable,
  skipOnReplay
} from "./mutations.ts"

const calls = { broadcast: [{ text: "a" }, { text: "b" }, { text: "c" }] }
const OPTIONS: Omit<SimulateOptions, "seed"> = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 1,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, calls),
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
}

describe("reliable broadcast with one Byzantine node of four", () => {
  it("preserves every guarantee under all faults, including rogue clients", () => {
    const totals = { decided: 0, crashes: 0, breaks: 0, steps: 0 }
    for (let seed = 1; seed <= scaleSeeds(6); seed++) {
      const run = simulate({ ...OPTIONS, seed })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      totals.decided += run.checkers.completedCalls
      totals.crashes += run.crashes
      totals.breaks += run.breaks
      totals.steps += run.steps
    }
    // Guard against a vacuous pass: calls must have completed, and faults must have occurred.
    expect(totals.decided).toBeGreaterThan(scaleSeeds(44))
    expect(totals.crashes).toBeGreaterThan(scaleSeeds(8))
    expect(totals.breaks).toBeGreaterThan(scaleSeeds(90))
    expect(totals.steps).toBeGreaterThan(scaleSeeds(9_000))
  })

  it("completes every call when no faults are injected", () => {
    for (let seed = 1; seed <= 12; seed++) {
      const run = simulate({ ...OPTIONS, seed, faults: "none" })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      expect(run.checkers.completedCalls).toBe(run.checkers.calls.length)
      expect([run.crashes, run.breaks, run.correct.length]).toEqual([0, 0, 4])
    }
  })

  it.each([5, 7])("preserves every guarantee with %i nodes", (nodes) => {
    const byzantine = Math.floor((nodes - 1) / 3)
    expect(
      findFirstFailure({ ...OPTIONS, nodes, byzantine }, scaleSeeds(5))?.failure
    ).toBeUndefined()
  })
})

describe("an injected bug in reliable broadcast", () => {
  const bugs: ReadonlyArray<readonly [string, ReplicaDecorator, RegExp]> = [
    [
      "a quorum that is one node too small",
      quorumOneShort,
      /agreement|conflicting message|no correct node sent|totality/
    ],
    ["a reply that is sent before it is durable", replyBeforeDurable, /P11/],
    [
      "a restart that forgets sent messages",
      skipOnReplay("phase"),
      /logged sequence number|empty or stale|P4|P5/
    ],
    ["a restart that forgets final replies", skipOnReplay("final"), /at most once/],
    ["no retransmission after a link failure", ignoresRetransmits, /P5|never completed/]
  ]
  it.each(bugs)("is detected within 500 seeds: %s", (_, decorate, what) => {
    // Disable the quorum checker, so that each bug must be detected through its effects.
    const guarantees = { totality: true, quorums: false }
    expect(findFirstFailure({ ...OPTIONS, guarantees, decorate }, 500, what)).toBeDefined()
  })

  it("is detected in the protocol itself: delivering after a single ready", () => {
    const Hasty = ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: ({ message, forward }) => forward.ready(message),
      ready: ({ message, reply }) => reply({ text: message.text })
    })
    const guarantees = { totality: true, quorums: false }
    expect(findFirstFailure({ ...OPTIONS, guarantees, spec: Hasty.spec }, 500)?.failure).toMatch(
      /agreement|totality/
    )
  })
})

describe("Simulation.check", () => {
  const options = { nodes: 4, byzantine: 1, runs: 20, calls }
  const failureOf = (check: Effect.Effect<unknown, Simulation.SimulationError>) =>
    Effect.runPromise(Effect.flip(check))

  it("returns the number of runs and completed calls if all properties hold", async () => {
    const simulated = await Effect.runPromise(
      Simulation.check(Bracha, options, (run) => [
        run.agreement("broadcast", (d) => d.text),
        run.replied("broadcast", 3),
        run.totality("broadcast")
      ])
    )
    expect(simulated.runs).toBe(20)
    expect(simulated.completed).toBeGreaterThan(50)
  })

  it("exposes the replies of every correct node to the property", async () => {
    await Effect.runPromise(
      Simulation.check(Bracha, { ...options, faults: "none" }, (run) => {
        const replies = run.replies("broadcast")
        expect(new Set(replies.map((reply) => reply.from))).toEqual(new Set([1, 2, 3, 4]))
        expect(new Set(replies.map((reply) => reply.message.text))).toEqual(new Set("abc"))
        return []
      })
    )
  })

  it("names the nodes that did not reply if the replied property fails", async () => {
    const halfSilent = ReliableBroadcast.protocol({
      broadcast: ({ self, reply, wait }) => (self <= 2 ? reply({ text: "a" }) : wait),
      echo: { each: () => [] },
      ready: { each: () => [] }
    })
    const lagging = { nodes: 4, calls, runs: 1, faults: "none", mayLag: true } as const
    const check = Simulation.check(halfSilent, lagging, (run) => run.replied("broadcast", 3))
    expect((await failureOf(check)).reason).toMatch(
      /received 2 of the 3 required replies; nodes 3, 4 did not reply$/
    )
  })

  it("fails with the violated property and the options that reproduce the run", async () => {
    const never = Simulation.check(Bracha, options, () => ({ holds: false, reason: "never" }))
    const failure = await failureOf(never)
    expect(failure.message).toMatch(
      /^Violated property: .*\n {2}never\n(.*\n)*.*njected faults: none\n/
    )
    expect(failure.message).toMatch(/, seed: 1, runs: 1 \}$/)
    const five = Simulation.check(Bracha, options, (run) => run.replied("broadcast", 5))
    expect((await failureOf(five)).reason).toMatch(
      /: replied: call \d+ received \d of the 5 required replies; every correct node replied$/
    )
    let keys = 0
    const unlike = Simulation.check(Bracha, options, (run) =>
      run.agreement("broadcast", () => keys++)
    )
    expect((await failureOf(unlike)).reason).toMatch(
      /^agreement: node \d replied to call \d+ with {text: "."}, but node \d .* {text: "."}$/
    )
  })

  it("accepts a 3,000-byte message with the default limits", async () => {
    const long = { broadcast: [{ text: "a".repeat(3000) }] }
    await Effect.runPromise(Simulation.check(Bracha, { ...options, calls: long, runs: 10 }))
  })

  it("re-evaluates a property that returns mayHoldLater", async () => {
    const seen: Array<number> = []
    const check = Simulation.check(Bracha, { ...options, runs: 1 }, ({ calls }) =>
      seen.push(calls.length) < 5 ? { holds: false, reason: "too early", mayHoldLater: true } : []
    )
    await Effect.runPromise(check)
    expect(seen).toHaveLength(5)
  })

  it("runs entry handlers' Effects, and fails if one never completes", async () => {
    const handlers = (entry: Effect.Effect<void>) =>
      ReliableBroadcast.protocol({
        broadcast: ({ message, reply }) => Effect.as(entry, reply({ text: message.text })),
        echo: ({ wait }) => wait,
        ready: ({ wait }) => wait
      })
    const calm = { nodes: 3, runs: 3, calls, faults: "none" } as const
    await Effect.runPromise(Simulation.check(handlers(Effect.void), calm))
    const waiting = Simulation.check(handlers(Effect.promise(() => new Promise(() => {}))), calm)
    expect((await failureOf(waiting)).reason).toContain("never completed")
  })

  it("provides the services in its context to entry handlers", async () => {
    class Shout extends Context.Service<Shout, { readonly loud: (text: string) => string }>()(
      "test/Shout"
    ) {}
    const Loud = ReliableBroadcast.protocol({
      broadcast: ({ message, reply }) =>
        Effect.map(Shout, ({ loud }) => reply({ text: loud(message.text) })),
      echo: ({ wait }) => wait,
      ready: ({ wait }) => wait
    })
    const check = Simulation.check(Loud, { ...options, faults: "none" }, (run) => {
      const texts = new Set(run.replies("broadcast").map((reply) => reply.message.text))
      return texts.has("a") ? { holds: false, reason: "not loud" } : []
    })
    const loud = (text: string): string => text.toUpperCase()
    await Effect.runPromise(Effect.provideService(check, Shout, { loud }))
  })

  it("rejects an empty set of calls and an unknown method", async () => {
    const none = Simulation.check(Bracha, { ...options, calls: {} })
    await expect(Effect.runPromise(none)).rejects.toThrow("expected at least one request")
    expect(() => encodeCalls(Bracha.spec, { shout: [{ text: "a" }] })).toThrow(
      'unknown method "shout"'
    )
  })
})
