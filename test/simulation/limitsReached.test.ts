/** The default simulation reaches the bugs that need long runs, slow networks or new values. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { Int32ValueSchema } from "@bufbuild/protobuf/wkt"
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect } from "effect"
import { type IncomingCall, type Protocol, subprotocol } from "quorate"
import { CommonSubset, CommonSubsetNode } from "quorate/blocks"
import { ModelChecker, Simulation } from "quorate/testing"
import { onTestFinished, vi } from "vitest"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { CounterNode } from "../../examples/counter/counter.ts"
import { SimpleCounter, SlotSchema } from "../../examples/counter/gen/counter/v1/simple_quorate.ts"
import { DIRECTIVES } from "../../src/server/engine/handlers/directives.ts"
import { checkRun, toSimulateOptions } from "../../src/testing/internal.ts"
import { drawStrategies } from "../../src/testing/simulator/adversary/strategies.ts"
import { findKnownSeed } from "../support/seeds.ts"

const failureOf = async (check: Effect.Effect<unknown, Simulation.SimulationError>) =>
  (await Effect.runPromise(Effect.flip(check))).message

/** Like a default `Simulation.check` that must fail, but starts at a seed known to fail. */
const findFailure = <Self>(
  name: string,
  protocol: Protocol<Self, never>,
  options: Simulation.Options<Self>
) => {
  const simulated = toSimulateOptions(protocol, options, Context.empty())
  const seed = findKnownSeed(
    name,
    100,
    (seed) => checkRun({ ...simulated, seed }, undefined).reason !== undefined
  )
  return Effect.runPromise(Effect.flip(Simulation.check(protocol, { ...options, seed, runs: 1 })))
}

const slots = { lane: "slots", index: (m: { slot: number }) => m.slot } as const
const options = { nodes: 3, leader: 1, calls: { add: [{ amount: 1 }] } }

interface Command {
  readonly call: Pick<IncomingCall, "session" | "method" | "index">
  readonly amount: number
}
type Forge = (command: Command) => Command

/** A log with a fixed leader, which discards a slot once `collectsAt` nodes have accepted it. */
const makeLog = ({ collectsAt = 2, window = 128, forge = (it: Command) => it }) =>
  SimpleCounter.protocol(
    {
      lanes: { slots: { window, manualWatermark: true } },
      stateMachine: {
        command: SlotSchema,
        initial: () => ({ sum: 0 }),
        apply: (state, { amount }) => ({ sum: (state.sum += amount) })
      }
    },
    {
      add: ({ message, call, self, lanes, forward, wait }) =>
        self === 1
          ? forward.accept({ slot: lanes.slots.next, ...forge({ call, amount: message.amount }) })
          : wait,
      accept: { ...slots, each: ({ message, forward }) => forward.accepted(message) },
      accepted: {
        ...slots,
        agreed: [
          ({ votes, forward, apply }) => [forward.accepted(votes.value), apply(votes.value)],
          ({ votes, index, lanes, setLowWatermark, wait }) =>
            votes.count < collectsAt || lanes.slots.applied < index
              ? wait
              : setLowWatermark("slots", index + 1)
        ]
      }
    }
  )

it.each([
  ["never moves", 4],
  ["needs every node", 3]
])("finds a watermark that %s, and does not blame the quorum", async (_, collectsAt) => {
  const message = await failureOf(Simulation.check(makeLog({ collectsAt }), options))
  expect(message).toMatch(/never completed without node \d\n.* lane slots is full: 128 slots/)
  expect(message).toContain("although a quorum is connected")
})

it.effect("passes the windows of a correct log, and restarts from compacted logs", () =>
  Effect.gen(function* () {
    const { coverage } = yield* Simulation.check(makeLog({}), { ...options, runs: 10 })
    expect(coverage.windows).toEqual({ slots: 2 })
    expect(coverage.compactedRestarts).toBeGreaterThan(0)
  })
)

it.effect("names a lane that it has not covered", () =>
  Effect.gen(function* () {
    const warn = vi.spyOn(console, "warn")
    onTestFinished(() => warn.mockRestore())
    yield* Simulation.check(makeLog({}), { ...options, runs: 2 })
    expect(warn.mock.calls.join()).toContain("lane slots did not pass 2 windows")
  })
)

const adder = SimpleCounter.use((counter) => counter.add({ amount: 1 }))
const forgeCall: Forge = ({ call: { session, method }, amount }) => ({
  call: { session, method, index: 50 },
  amount
})
const forgeMethod: Forge = ({ call: { session, index } }) => ({
  call: { session, index, method: "unknown" },
  amount: 2
})

describe.each([
  ["calls", options],
  ["clients", { nodes: 3, leader: 1, clients: [adder] }]
])("a command that none of the %s sent", (_, options) => {
  it.each<[string, Forge, RegExp]>([
    ["value", (it) => ({ ...it, amount: 2 }), /\{amount: 2, .*but its client sent \{amount: 1\}/],
    ["method", forgeMethod, /\{amount: 2, .*but its client sent \{amount: 1\}/],
    ["call", forgeCall, /sent no such request/]
  ])("fails both checkers if the leader forges its %s", async (_, forge, expected) => {
    const Forging = makeLog({ forge })
    const simulated = await failureOf(Simulation.check(Forging, options))
    expect(simulated).toMatch(/^Violated property: validity /)
    expect(simulated).toMatch(expected)
    const { message } = await Effect.runPromise(Effect.flip(ModelChecker.check(Forging, options)))
    expect(message).toMatch(expected)
  })
})

it("finds fixed timeouts, unless the protocol declares its bound on delays", async () => {
  const { spec } = CounterNode
  const Undeclared = {
    ...CounterNode,
    spec: { ...spec, stateful: { ...spec.stateful, requires: {} } }
  }
  const calm = { calls: options.calls, windows: { slots: 2 } }
  const { message, seed } = await findFailure("a stall with fixed timeouts", Undeclared, calm)
  expect(message).toContain("requires.delayMsMax")
  await Effect.runPromise(Simulation.check(CounterNode, { ...calm, seed, runs: 1 }))
})

it("finds a parent that decodes a Byzantine node's proposal without checking it", async () => {
  const acs = subprotocol(CommonSubsetNode, { call: "propose", key: {} })
  const data = toBinary(Int32ValueSchema, create(Int32ValueSchema, { value: 7 }))
  const Trusting = CommonSubset.protocol(
    { subprotocols: { acs } },
    {
      propose: ({ start }) => start.acs({}, { data }),
      acs: ({ output, reply }) => {
        for (const proposal of output.proposals) fromBinary(Int32ValueSchema, proposal.data)
        return reply(output)
      }
    }
  )
  const calls = { propose: [{}] }
  const { message } = await findFailure("an undecodable proposal", Trusting, { calls })
  expect(message).toMatch(/^Violated property: handlers do not throw/)
})

it("finds a quorum that only the default group can form", async () => {
  const Fixed = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: ({ message, forward }) => forward.ready(message),
    // Bug: this counts the other nodes' votes, of which a group of two has only one.
    ready: ({ votes, self, reply }) =>
      votes.all.filter(({ from }) => from !== self).length >= 2 ? reply({}) : []
  })
  const message = await failureOf(
    Simulation.check(Fixed, { calls: { broadcast: [{}] }, faults: { diskLoss: false } })
  )
  expect(message).toContain("Group reduced for this run: 2 nodes, f = 0")
})

it.effect("gives a slow network no delay at which the simulated links would close", () =>
  Effect.gen(function* () {
    const { spec, ...log } = makeLog({})
    const tick = () => DIRECTIVES.setTimer("tick", 250)
    const stateful = { ...spec.stateful, onStart: tick, timers: { tick } }
    const seeds = Array.from({ length: 200 }, (_, i) => i + 1).filter(
      (seed) =>
        drawStrategies({ seed, faults: "all", hasEpilogues: true }).epilogue === "slowNetwork"
    )
    for (const seed of seeds.slice(0, 4)) {
      const slow = { ...options, transport: "links", seed, runs: 1 } as const
      yield* Simulation.check({ ...log, spec: { ...spec, stateful } }, slow)
    }
  })
)
