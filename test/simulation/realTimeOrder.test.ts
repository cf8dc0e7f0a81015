/** Tests the real-time order checker on small histories and on a node that replies too early. */
import { describe, expect, it } from "vitest"
import type { Route } from "../../src/server/engine/types/input.ts"
import type { Output } from "../../src/server/engine/types/output.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { encodeCalls, type SimulateOptions } from "../../src/testing/internal.ts"
import { toCallKey } from "../../src/testing/invariants/callKey.ts"
import {
  findRealTimeViolation,
  type OrderPosition,
  type TimedCall
} from "../../src/testing/invariants/checkRealTime.ts"
import { formatReason } from "../../src/testing/linearizability/propertyViolation.ts"
import { jsonCodec, Sum } from "../sim/sumProtocol.ts"
import { findFirstFailure, wrapStep } from "./mutations.ts"

describe("findRealTimeViolation", () => {
  const call = (number: number, calledMs: number, completedMs?: number): TimedCall => ({
    number,
    key: String(number),
    calledMs,
    completedMs
  })
  /** `indexes` holds each call's index, or 0 if undecided. A fraction is a batch position. */
  const find = (calls: ReadonlyArray<TimedCall>, indexes: ReadonlyArray<number>, lanes = "sss") => {
    const violation = findRealTimeViolation(calls, (key): OrderPosition | undefined => {
      const index = Math.floor(indexes[Number(key) - 1]!)
      const offset = (indexes[Number(key) - 1]! - index) * 10
      return index === 0 ? undefined : { lane: lanes[Number(key) - 1]!, index, offset }
    })
    return violation && formatReason(violation)
  }

  it("requires a call to be ordered after every call that completed before it began", () => {
    const calls = [call(1, 10, 20), call(2, 30, 40), call(3, 50, 60)]
    expect(find(calls, [1, 2, 3])).toBeUndefined()
    expect(find(calls, [1, 3, 2])).toBe(
      "real time: call 3 began at 50 ms and is ordered at index 2, position 0; " +
        "call 2 had completed at 40 ms, but is ordered later, at index 3, position 0"
    )
    // The checker compares against all completed calls, not only the most recent.
    expect(find(calls, [5, 6, 3])).toContain("call 2 had completed")
    expect(find(calls, [5, 3, 6])).toContain("call 2 began")
  })

  it("accepts any order for calls that are concurrent or in different lanes", () => {
    expect(find([call(1, 10, 30), call(2, 20, 40)], [2, 1])).toBeUndefined()
    expect(find([call(1, 10, 30), call(2, 30, 40)], [2, 1])).toBeUndefined()
    expect(find([call(1, 10, 20), call(2, 30, 40)], [2, 1], "st")).toBeUndefined()
  })

  it("compares positions within a batch", () => {
    const calls = [call(1, 10, 20), call(2, 30, 40)]
    expect(find(calls, [1, 1.1])).toBeUndefined()
    expect(find(calls, [1.1, 1])).toContain("index 1, position 0")
  })

  it("constrains an incomplete call only by its start time", () => {
    expect(find([call(1, 10), call(2, 30, 40)], [2, 1])).toBeUndefined()
    expect(find([call(1, 10, 20), call(2, 30)], [2, 1])).toContain("call 2 began")
    expect(find([call(1, 10, 20), call(2, 30)], [2, 0])).toBeUndefined()
  })
})

/** Swaps adjacent slots: 2, 1, 4, 3, … */
const swapped = (n: number): number => (n % 2 === 0 ? n - 1 : n + 1)
const FILL_MS = 50

/**
 * A protocol whose leader assigns slots out of order and fills each gap after a delay. This is
 * correct, because a call receives its reply only after all lower slots are applied. All replies
 * are equal, so comparing them with a sequential execution cannot reveal a wrong order.
 */
const Scattered: ProtocolSpec = {
  ...Sum,
  methods: Sum.methods.map((method) => {
    if (method.name !== "add") return method
    const handler = (context: any): unknown => {
      const { forward, setTimer, lanes, refuse } = context
      const accept = (message: { readonly slot: number }): unknown => {
        const slot = swapped(message.slot)
        if (slot > lanes.slots.last) return refuse.overloaded()
        return [forward.accept({ ...message, slot }), setTimer("fill", FILL_MS)]
      }
      const changed = { forward: { value: { accept } } }
      return (method.handler as (context: object) => unknown)(Object.create(context, changed))
    }
    return { ...method, handler: handler as typeof method.handler }
  }),
  stateful: {
    ...Sum.stateful,
    evolve: (state, accept: { readonly slot: number }) =>
      Sum.stateful!.evolve!(state, { ...accept, slot: swapped(accept.slot) }),
    timers: {
      fill: ({ state, self, forward, wait }) => {
        const hole = swapped(state.next)
        if (self !== 1 || hole > state.next) return wait
        return forward.accept({ slot: hole, by: 0, session: "", index: 0 })
      }
    },
    onStart: ({ setTimer }) => setTimer("fill", FILL_MS),
    stateMachine: {
      ...Sum.stateful!.stateMachine!,
      initial: () => ({ total: 0 }),
      apply: () => ({ done: true })
    }
  }
}
const options: Omit<SimulateOptions, "seed"> = {
  spec: Scattered,
  nodes: 3,
  byzantine: 0,
  model: "crash",
  windows: { slots: 4 },
  choices: encodeCalls(Scattered, { add: [{ by: 1 }] }),
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
}

/** An injected bug: replies as soon as a call is decided, before lower slots are applied. */
const beforeItsTurn = wrapStep((step) => {
  const routes = new Map<string, Route>()
  return (input) => {
    if (input.kind === "request") {
      routes.set(toCallKey(input.request.session, input.request.index), input.route)
    }
    return step(input).flatMap((output): ReadonlyArray<Output> => {
      if (output.kind !== "store") return [output]
      const calls = output.record.entries.flatMap((entry) =>
        entry.kind === "decided" ? entry.items.flatMap(({ call }) => call ?? []) : []
      )
      const replies = calls.flatMap(({ session, index }): ReadonlyArray<Output> => {
        const name = { session, index }
        const route = routes.get(toCallKey(session, index))
        if (route === undefined) return []
        const body = jsonCodec.encode({ done: true })
        return [{ kind: "reply", route, reply: { kind: "reply", ...name, body } }]
      })
      return [output, ...replies]
    })
  }
})

it("the simulator detects a node that replies before all lower slots are decided", () => {
  const planted = { ...options, decorate: { engine: beforeItsTurn } }
  const found = findFirstFailure(planted, 100)
  expect(found?.failure).toMatch(/real time: call \d+ began at/)
  // Assigning slots out of order is not a violation by itself.
  expect(findFirstFailure(options, 10)?.failure).toBeUndefined()
  console.info(`answers before its turn: ${found!.seed} seeds: ${found!.failure}`)
})
