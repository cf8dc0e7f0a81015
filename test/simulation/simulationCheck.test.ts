/** Tests that `Simulation.check` explains its failures and rejects vacuous checks. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it } from "@effect/vitest"
import { Cause, Effect } from "effect"
import { Simulation } from "quorate/testing"
import { onTestFinished, vi } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { RegisterNode } from "../../examples/register/node.ts"

const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
const message = <E extends { readonly message: string }, R>(check: Effect.Effect<unknown, E, R>) =>
  Effect.map(Effect.flip(check), (failure) => failure.message)

it.effect("Simulation.check fails as vacuous if quorum calls have no property", () =>
  Effect.gen(function* () {
    const options = { nodes: 3, runs: 2, calls: { query: [{}] } }
    const failure = yield* message(Simulation.check(RegisterNode, options))
    expect(failure).toMatch(/^vacuous check: in 2 runs, no result was checked/)
  })
)

it.effect("Simulation.check fails if the property never inspects a reply", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, byzantine: 1, runs: 2, calls }
    const check = Simulation.check(Bracha, options, () => ({ holds: true }))
    expect(yield* message(check)).toMatch(/the property never inspected a reply/)
  })
)

it.effect("Simulation.check fails if no call completes", () =>
  Effect.gen(function* () {
    const options = { nodes: 3, runs: 2, clients: [Effect.void] }
    expect(yield* message(Simulation.check(RegisterNode, options))).toMatch(/no call completed/)
  })
)

it.effect("Simulation.check rejects an unknown fault", () =>
  Effect.gen(function* () {
    const check = Simulation.check(Bracha, { nodes: 4, calls, faults: { crashes: false } as never })
    const thrown = yield* Effect.flip(Effect.sandbox(check))
    expect(Cause.pretty(thrown)).toContain('unknown fault "crashes": expected one of partition')
  })
)

it.effect("Simulation.check counts the nodes without a disk that finish a call unasked", () =>
  Simulation.check(
    Bracha,
    { group: "apps/reliable-broadcast/group.json", runs: 10, calls },
    (run) => [run.replied("broadcast", 3), run.totality("broadcast")]
  )
)

it.effect("Simulation.check finds a violation of totality in a group without disks", () =>
  Effect.gen(function* () {
    const Partial = ReliableBroadcast.protocol({
      broadcast: ({ self, message, reply, wait }) =>
        self === 1 ? wait : reply({ text: message.text }),
      echo: ({ wait }) => wait,
      ready: ({ wait }) => wait
    })
    const options = { nodes: 3, durable: false, faults: "none", runs: 1, calls } as const
    const check = Simulation.check(Partial, options, (run) => run.totality("broadcast"))
    expect(yield* message(check)).toMatch(/totality: node \d finished .* but node 1 never did/)
  })
)

it.effect("Simulation.check fails if a requested fault is never injected", () =>
  Effect.gen(function* () {
    const faults = { crash: true, diskStall: true }
    const check = Simulation.check(Bracha, { nodes: 4, byzantine: 0, runs: 1, calls, faults })
    expect(yield* message(check)).toMatch(/these faults were never injected: .*diskStall/)
  })
)

it.effect("Simulation.check does not inject disabled faults", () =>
  Effect.gen(function* () {
    const faults = { partition: false, partitionOneWay: false, crash: false, diskLoss: false }
    const check = Simulation.check(
      Bracha,
      { nodes: 4, runs: 5, calls, faults },
      ({ operations }) =>
        operations.length === 0 ? { holds: false, reason: "look at the faults" } : { holds: true }
    )
    const failure = yield* message(check)
    expect(failure).toContain("look at the faults")
    expect(failure).not.toMatch(/crashed|partition for|lost its disk|failed permanently/)
  })
)

it.effect("Simulation.check saves a failing seed to the corpus and runs it first next time", () =>
  Effect.gen(function* () {
    const folder = mkdtempSync(join(tmpdir(), "quorate-corpus-"))
    const options = { nodes: 4, runs: 1, calls, corpus: folder, diagramDir: folder }
    const check = (seed: number, seen: Array<number>, broken: number) =>
      Simulation.check(Bracha, { ...options, seed }, (run) => {
        seen.push(run.seed)
        return { holds: run.calls.length > 0 && run.seed !== broken, reason: "planted" }
      })
    const failure = yield* message(check(7, [], 7))
    expect(readdirSync(folder).toSorted()).toEqual([
      expect.stringMatching(/^rb\.v1\.ReliableBroadcast-7-[0-9a-f]{6}\.html$/),
      "rb.v1.ReliableBroadcast-7.txt"
    ])
    const page = /^Diagram: (.*)$/m.exec(failure)?.[1] ?? ""
    expect(readFileSync(page, "utf8")).toContain("planted")
    const seen: Array<number> = []
    yield* check(20, seen, 0)
    expect([...new Set(seen)]).toEqual([7, 20])
    rmSync(folder, { recursive: true })
  })
)

it.effect("Simulation.check reports when a failing seed does not reproduce its run", () =>
  Effect.gen(function* () {
    let outside = 0
    const Counting = ReliableBroadcast.protocol({
      broadcast: ({ forward }) => forward.echo({ text: String(++outside) }),
      echo: ({ message, reply }) => reply({ text: message.text }),
      ready: ({ wait }) => wait
    })
    const failure = yield* message(Simulation.check(Counting, { nodes: 3, runs: 1, calls }))
    expect(failure).toMatch(/agreement: .*\nThe seed does not reproduce this run/s)
  })
)

it.effect("Simulation.check stops at cpuSecondsMax, after at least one run", () =>
  Effect.gen(function* () {
    const simulated = yield* Simulation.check(Bracha, {
      nodes: 4,
      runs: 1e6,
      calls,
      cpuSecondsMax: 0
    })
    expect(simulated.runs).toBe(1)
  })
)

/** Equivocates by sending each node its own value. */
const Evil = ReliableBroadcast.protocol({
  broadcast: ({ message, system, forward }) =>
    system.members.map((to) => forward.echo({ text: `${message.text} for ${to}` }, { to })),
  echo: ({ message, system, forward }) =>
    system.members.map((to) => forward.ready({ text: `${message.text}${to}` }, { to })),
  ready: ({ wait }) => wait
})

it.effect(
  "Simulation.check stops before its test times out, and says so",
  () =>
    Effect.gen(function* () {
      const warn = vi.spyOn(console, "warn")
      onTestFinished(() => warn.mockRestore())
      const { runs } = yield* Simulation.check(Bracha, { calls, runs: Number.POSITIVE_INFINITY })
      expect(runs).toBeGreaterThan(0)
      expect(warn.mock.calls.join()).toContain("stopped early to fit the test's timeout")
    }),
  10_000
)

it.effect("Simulation.check runs faultyProtocol on the Byzantine nodes", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, runs: 10, calls, byzantine: { nodes: [3], faultyProtocol: Evil } }
    const answering = new Set<number>()
    yield* Simulation.check(Bracha, options, (run) => {
      for (const { from } of run.replies("broadcast")) answering.add(from)
      return run.agreement("broadcast", ({ text }) => text)
    })
    expect([...answering].toSorted()).toEqual([1, 2, 4])
    const two = { ...options, runs: 100, byzantine: { nodes: [2, 3], faultyProtocol: Evil } }
    const failure = yield* message(
      Simulation.check(Bracha, two, (run) => run.agreement("broadcast", ({ text }) => text))
    )
    expect(failure).toMatch(/liveness: call|agreement/)
  })
)
