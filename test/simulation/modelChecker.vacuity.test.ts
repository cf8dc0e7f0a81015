/** Tests that neither checker passes a protocol that it has not exercised. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { allCompleted, ModelChecker, operation, Simulation } from "quorate/testing"
import { onTestFinished, vi } from "vitest"
import { CommonSubsetNode } from "../../apps/blocks/commonSubset.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { SimpleCounter, SlotSchema } from "../../examples/counter/gen/counter/v1/simple_quorate.ts"

const calls = { broadcast: [{ text: "a" }] }
const GROUP = { nodes: 3, byzantine: [], calls }

const replyingOn = (nodes: ReadonlyArray<number>) =>
  ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: { agreed: ({ self, reply }) => (nodes.includes(self) ? reply({ text: `${self}` }) : []) },
    ready: () => []
  })

const getReason = <A>(check: Effect.Effect<A, { readonly reason: string }>) =>
  Effect.map(Effect.flip(check), ({ reason }) => reason)

describe("a model check is vacuous", () => {
  it.effect("if no node can reply", () =>
    Effect.map(getReason(ModelChecker.check(replyingOn([]), GROUP)), (reason) =>
      expect(reason).toMatch(/^vacuous check: in \d+ states, no call completed\.$/)
    )
  )

  it.effect("if too few nodes reply to convince a client", () =>
    Effect.map(getReason(ModelChecker.check(replyingOn([1]), { ...GROUP, nodes: 4 })), (reason) =>
      expect(reason).toContain("no call completed")
    )
  )

  it.effect("if its property reads no result", () =>
    Effect.map(getReason(ModelChecker.check(Bracha, GROUP, () => [])), (reason) =>
      expect(reason).toMatch(/the property never inspected a reply/)
    )
  )
})

it.effect("a model check compares the replies, as a simulation does, unless they may differ", () =>
  Effect.gen(function* () {
    const Split = replyingOn([1, 2, 3])
    const totality = (group: ModelChecker.GroupState<any>) => group.totality("broadcast")
    expect(yield* getReason(ModelChecker.check(Split, GROUP))).toMatch(/^agreement: /)
    expect(yield* getReason(ModelChecker.check(Split, GROUP, totality))).toMatch(/^agreement: /)
    yield* ModelChecker.check(Split, { ...GROUP, repliesMayDiffer: true }, totality)
  })
)

it.effect.each([false, true])("a replay compares the replies unless they may differ (%s)", (may) =>
  Effect.gen(function* () {
    const options = { nodes: 3, calls, faults: "none", seed: 1, repliesMayDiffer: may } as const
    const url = yield* ModelChecker.replay(replyingOn([1, 2, 3]), options)
    const page = yield* Effect.promise(async () => (await fetch(url)).text())
    expect(page.includes("agreement: node")).toBe(!may)
  })
)

const broadcaster = operation(
  "broadcast",
  "a",
  ReliableBroadcast.use((it) => it.broadcast({ text: "a" }))
)

it.effect("a model check compares the replies to a program's calls too", () =>
  Effect.gen(function* () {
    const options = { nodes: 2, byzantine: [], clients: [broadcaster] }
    expect(yield* getReason(ModelChecker.check(replyingOn([1, 2]), options))).toBe(
      "agreement: nodes 1 and 2 sent different replies to client 1, call 1"
    )
    yield* ModelChecker.check(Bracha, options)
  })
)

it.effect("a model check of Byzantine nodes stops although the protocol never falls silent", () => {
  const at = { lane: "slots", index: ({ slot }: { slot: number }) => slot } as const
  const Chain = SimpleCounter.protocol(
    {
      lanes: { slots: { window: 4 } },
      stateMachine: { command: SlotSchema, initial: () => 0, apply: () => ({}) }
    },
    {
      add: ({ forward }) => forward.accept({ slot: 1 }),
      accept: { ...at, each: ({ message, forward }) => forward.accepted(message) },
      accepted: {
        ...at,
        agreed: ({ index, forward, apply }) => [apply([]), forward.accepted({ slot: index + 1 })]
      }
    }
  )
  const options = { nodes: 4, byzantine: [4], calls: { add: [{}] }, statesMax: 10 }
  return Effect.map(getReason(ModelChecker.check(Chain, options)), (reason) =>
    expect(reason).toContain("no call completed")
  )
})

it.each([
  ["brodcast", GROUP],
  ["broadcast", { nodes: 3, byzantine: [], clients: [broadcaster] }]
])("a model check rejects a property of %s if `calls` has no such request", (method, options) =>
  expect(
    Effect.runPromise(
      ModelChecker.check(Bracha, options, (group) => group.totality(method as never))
    )
  ).rejects.toThrow("`calls` has no such request")
)

it.effect("a simulation warns if its property of the time after the faults saw no operation", () =>
  Effect.gen(function* () {
    const warn = vi.spyOn(console, "warn")
    onTestFinished(() => warn.mockRestore())
    yield* Simulation.check(Bracha, { clients: [broadcaster], runs: 5 }, (run) =>
      allCompleted(run.operations, run.faultsEndMs)
    )
    expect(warn.mock.calls.join()).toContain("no operation began after `faultsEndMs`")
  })
)

it.effect("a model check stops on time although one state has many successors", () =>
  Effect.gen(function* () {
    const calls = { propose: [{ data: Uint8Array.of(1) }] }
    const prefix = { seed: 1, rewind: 20 }
    const options = { nodes: 4, byzantine: [4], calls, prefix, cpuSecondsMax: 0.5 }
    const start = process.cpuUsage()
    yield* Effect.ignore(ModelChecker.check(CommonSubsetNode, options))
    expect(process.cpuUsage(start).user).toBeLessThan(10_000_000)
  })
)

it.effect("a model check judges totality in a list of verdicts, but only at quiescence", () =>
  Effect.gen(function* () {
    const check = (protocol: typeof Bracha) =>
      ModelChecker.check(protocol, GROUP, (group) => [group.totality("broadcast")])
    expect(yield* check(Bracha)).toMatchObject({ isComplete: true, completed: 1 })
    expect(yield* getReason(check(replyingOn([1])))).toMatch(/^totality: /)
  })
)

it.effect.each<readonly [string, any]>([
  ["undefined", undefined],
  ["true", true],
  ["a promise", Promise.resolve({ holds: true })],
  ["an object with the keys [holds]", { holds: false }],
  ["an object with the keys [0]", [[{ holds: true }]]]
])("both checkers reject %s as a verdict", ([text, verdict]) =>
  Effect.gen(function* () {
    const options = { calls, runs: 1, faults: "none" } as const
    const simulated = yield* getReason(Simulation.check(Bracha, options, () => verdict))
    const checked = yield* getReason(ModelChecker.check(Bracha, GROUP, () => verdict))
    expect(checked).toContain(`or a list of them, got ${text}`)
    expect(simulated).toBe(checked)
  })
)

it.effect("a prefix lets a search reach the decisions of a composed protocol", () =>
  Effect.gen(function* () {
    const calls = { propose: [{ data: Uint8Array.of(1) }] }
    const options = { nodes: 4, byzantine: [], calls, statesMax: 1_000, cpuSecondsMax: 300 }
    const reason = yield* getReason(ModelChecker.check(CommonSubsetNode, options))
    expect(reason).toMatch(/no call completed.* increase statesMax.* use prefix/)

    const warn = vi.spyOn(console, "warn")
    onTestFinished(() => warn.mockRestore())
    const prefix = { seed: 1, rewind: 3 }
    const result = yield* ModelChecker.check(CommonSubsetNode, { ...options, prefix }, (group) =>
      group.agreement("propose", ({ proposals }) => proposals.length)
    )
    expect(result).toMatchObject({ completed: 1, boundsReached: ["statesMax", "prefix"] })
    expect(warn.mock.lastCall?.[0]).toMatch(/stopped at `statesMax`.* At most 1 call completed/)
    expect(warn.mock.lastCall?.[0]).toContain("liveness was not checked")
  })
)

it.effect("a counterexample begins with its prefix", () =>
  Effect.gen(function* () {
    const options = { ...GROUP, prefix: { seed: 1, rewind: 0 } }
    const { trace } = yield* Effect.flip(
      ModelChecker.check(replyingOn([1, 2]), options, (group) =>
        group.agreement("broadcast", ({ text }) => text)
      )
    )
    expect(trace[0]).toMatch(/^client → node \d: broadcast/)
  })
)
