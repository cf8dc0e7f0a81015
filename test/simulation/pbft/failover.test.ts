/** The time that PBFT needs to recover does not depend on earlier view changes. */
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import type { SimNetwork } from "../../../src/testing/simulator/network/simNetwork.ts"
import { TIMELY_MS } from "../../../src/testing/simulator/run/epilogue.ts"
import type { ScriptContext } from "../../../src/testing/simulator/run/simulateOptions.ts"
import {
  CHECKPOINT_EVERY,
  expectView,
  type Handlers,
  overrideHandlers,
  put,
  runScenario,
  startAfter,
  withContext
} from "./byzantine.ts"

const LAST_VIEW = 5

/** The primaries of earlier views propose nothing, so the timeout grows to 32 times its base. */
const slowStart = overrideHandlers({
  onTurnEnd: ({ state, wait }, correct) => (state.view < LAST_VIEW ? wait : correct())
})

const firstCall = StateMachine.client(Store, Pbft, { timeout: 30_000 }).put({
  key: "first",
  value: "a"
})

/** Runs `scenario` as soon as the group has recovered from a series of view changes. */
const afterViewChanges = (
  scenario: (parts: ScriptContext) => Effect.Effect<unknown, unknown, Pbft>,
  handlers: Handlers = {}
): string | undefined => {
  let parts: ScriptContext
  const client = Effect.andThen(firstCall, () => scenario(parts))
  const script = (given: ScriptContext): void => {
    parts = given
    // The failover bound assumes a timely network and timely disks.
    const { timing } = parts.world.network as SimNetwork
    Object.assign(timing, { delayMsMax: TIMELY_MS, slowPerMille: 0 })
    for (const node of parts.nodes) node.limitDiskLatency(TIMELY_MS)
  }
  return runScenario({ protocol: slowStart, clients: [client], script, scriptMs: 30_000 }, handlers)
    .reason
}

describe("PBFT after five view changes", () => {
  it.each([
    ["an idle period", false],
    ["a restart of all replicas", true]
  ])("fails over within a second after %s", (_, restarts) => {
    let failoverMs = Number.POSITIVE_INFINITY
    const failure = afterViewChanges(({ nodes, world: { time, network } }) =>
      Effect.gen(function* () {
        if (restarts) {
          for (const node of nodes) node.crash()
          for (const node of nodes) node.boot()
          yield* put("x", "b")
        } else yield* startAfter(4_000, Effect.void)
        const { primary, view } = yield* (yield* Pbft).status(3, {})
        expect(view).toBe(LAST_VIEW)
        // The primary stays connected, because a closed connection bypasses the backoff.
        const silencedMs = time.nowMs
        const delay = { delayMs: 5_000, untilMs: silencedMs + 5_000 }
        for (const { node } of nodes) if (node !== primary) network.delay(primary, node, delay)
        yield* put("x", "c")
        failoverMs = time.nowMs - silencedMs
      })
    )
    expect(failure).toBeUndefined()
    expect(failoverMs).toBeLessThan(1_000)
  })

  it("replaces a crashed primary within a second while the timeout is still long", () => {
    let failoverMs = Number.POSITIVE_INFINITY
    const failure = afterViewChanges(({ nodes, world: { time } }) =>
      Effect.gen(function* () {
        const { primary } = yield* (yield* Pbft).status(3, {})
        nodes[primary - 1]!.crash()
        const crashedMs = time.nowMs
        yield* put("x", "c")
        failoverMs = time.nowMs - crashedMs
        nodes[primary - 1]!.boot()
      })
    )
    expect(failure).toBeUndefined()
    expect(failoverMs).toBeLessThan(1_000)
  })

  it("lets a replica fetch a checkpoint without waiting for the view-change timeout", () => {
    let applied = 0
    const slots = 4 * CHECKPOINT_EVERY
    const scenario = Effect.gen(function* () {
      for (let slot = 2; slot <= slots; slot++) yield* put("x", `${slot}`)
      applied = (yield* startAfter(750, (yield* Pbft).status(3, {}))).applied
    })
    // Replica 3 ignores commits, so only a fetched state can bring it up to date.
    const failure = afterViewChanges(() => scenario, {
      commit: ({ self }, correct) => (self === 3 ? [] : correct())
    })
    expect(failure).toBeUndefined()
    expect(applied).toBe(slots)
  })
})

describe("PBFT with one replica that times out alone", () => {
  it("keeps that replica voting in the current view", () => {
    const statuses: Array<{ view: number; active: boolean }> = []
    const client = Effect.gen(function* () {
      yield* put("x", "a")
      const { view, active } = yield* startAfter(2_000, (yield* Pbft).status(3, {}))
      statuses.push({ view, active })
    })
    // Replica 3 ignores commits, so its call stays pending until its timer expires.
    const handlers: Handlers = { commit: ({ self }, correct) => (self === 3 ? [] : correct()) }
    expect(runScenario({ clients: [client] }, handlers).reason).toBeUndefined()
    expect(statuses).toEqual([{ view: 0, active: true }])
  })
})

it("a new primary whose clock is wrong adopts the time of its peers", () => {
  const withWrongClock = withContext(({ self, state, clock: { nowMs, uptimeMs } }) =>
    self === 2
      ? { state: { ...state, time: undefined }, clock: { nowMs: nowMs + 3_600_000, uptimeMs } }
      : {}
  )
  let parts: ScriptContext
  const client = Effect.gen(function* () {
    yield* put("x", "a")
    parts.nodes[0]!.crash()
    yield* put("x", "b")
    yield* expectView(1)
  })
  const { reason } = runScenario(
    { clients: [client], script: (given) => (parts = given) },
    { onTurnEnd: withWrongClock, suspect: withWrongClock, viewChange: withWrongClock }
  )
  expect(reason).toBeUndefined()
})
