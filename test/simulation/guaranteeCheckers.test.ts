/** Tests the P1, P6 and P8 checkers with injected bugs, and tests P12 and P14 in simulation. */

import { describe, expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { DIRECTIVES } from "../../src/server/engine/handlers/directives.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import {
  encodeCalls,
  type ScriptContext,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../src/testing/internal.ts"
import {
  computeBounds,
  findExceededBound,
  toGroupShape
} from "../../src/testing/invariants/checkBounds.ts"
import { withDuplicateCheck } from "../../src/testing/invariants/checkHandlers.ts"
import { OrderChecker } from "../../src/testing/invariants/checkOrder.ts"
import { formatReason } from "../../src/testing/linearizability/propertyViolation.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../src/wire/messages/message.ts"
import { makeFaultFreeRun, PROTOCOLS } from "../sim/protocols.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { makeProtocol } from "../support/stepped/jsonProtocol.ts"

describe("the duplicate checker (P1)", () => {
  const show = (contexts: ReadonlyArray<object>, step: unknown = []): ReadonlyArray<string> => {
    const failures: Array<string> = []
    const spec: ProtocolSpec = makeProtocol("p", {
      single: ["phase", () => step as never],
      count: ["phase", { lane: "slots", index: () => 1, agreed: () => step as never }]
    })
    const [single, count] = withDuplicateCheck(
      (it) => failures.push(formatReason(it)),
      spec,
      1
    ).methods
    for (const context of contexts) {
      const [rule] = getRules(("votes" in context ? count! : single!).handler)
      rule!.run(context)
    }
    return failures
  }
  const message = { index: 1, round: 0, author: 2, call: { key: "s/1" } }

  it("accepts one message per call, index, phase, round and author", () => {
    const others = [
      { ...message, author: 3 },
      { ...message, round: 1 },
      { ...message, call: { key: "t" } }
    ]
    const votes = { laneKey: "slots", index: 1, round: 0, votes: { author: 2 } }
    expect(show([message, ...others, votes, { ...votes, index: 2 }])).toEqual([])
    expect(show([message, message])[0]).toContain(
      "P1: a handler on node 1 received the same message from node 2 twice"
    )
    expect(show([votes, votes])[0]).toContain("count of slots/1 round 0")
  })

  it("accepts a redelivered message if its handler returned wait", () => {
    expect(show([message, message], DIRECTIVES.wait)).toEqual([])
  })
})

describe("OrderChecker (P6)", () => {
  const message = (sequence: number, to?: ReadonlyArray<number>): PhaseMessage => ({
    kind: "phase",
    sequence,
    lane: makeSessionKey(1000, new Uint8Array(16)),
    index: 1,
    method: 1,
    round: 0,
    ackedBelow: 1,
    body: new Uint8Array(),
    ...(to && { to })
  })
  const sent = [message(1), message(2), message(3, [3]), message(4)]
  const orderOf = (
    failures: Array<string>,
    isSuperseded: (author: number, message: PhaseMessage) => boolean = () => false
  ): OrderChecker =>
    new OrderChecker({
      fail: (it) => failures.push(formatReason(it)),
      messages: { getSent: () => sent, isSuperseded },
      options: {}
    })
  const failureOf = (...received: ReadonlyArray<number | "rewind 1" | "rewind 2">): string => {
    const failures: Array<string> = []
    const order = orderOf(failures)
    order.onLinkUp(1, 2)
    for (const one of received) {
      if (typeof one === "number") order.onReceived(1, 2, sent[one - 1]!)
      else order.onReceived(1, 2, { kind: "rewind", sequence: Number(one.slice(-1)) })
    }
    return failures.join()
  }

  it("accepts ordered messages, duplicates, and gaps for messages to other nodes", () => {
    expect(failureOf("rewind 1", 1, 2, 4)).toBe("")
    expect(failureOf("rewind 1", 1, 2, 1, 4, 2)).toBe("")
    expect(failureOf("rewind 2", 2, "rewind 1", 1, 2)).toBe("")
  })

  it("accepts a gap for a message that a higher round has superseded", () => {
    const failuresOf = (outdated: number): ReadonlyArray<string> => {
      const failures: Array<string> = []
      const order = orderOf(failures, (_, envelope) => envelope.sequence === outdated)
      order.onLinkUp(1, 2)
      order.onReceived(1, 2, { kind: "rewind", sequence: 1 })
      order.onReceived(1, 2, sent[1]!)
      return failures
    }
    expect(failuresOf(1)).toEqual([])
    expect(failuresOf(2)).toHaveLength(1)
  })

  it("accepts a gap for messages that the receiver has finished with", () => {
    const failures: Array<string> = []
    const order = orderOf(failures)
    order.onLinkUp(1, 2)
    order.onReceived(2, 1, { kind: "progress", received: 2, finished: 1 })
    order.onReceived(1, 2, { kind: "rewind", sequence: 1 })
    order.onReceived(1, 2, sent[1]!)
    expect(failures).toEqual([])
  })

  it("detects a missing message, and a message that arrives before a rewind", () => {
    const missing = "P6: node 1 received message 4 from node 2 before message 2"
    expect(failureOf("rewind 1", 1, 4)).toBe(missing)
    expect(failureOf("rewind 1", 2)).toContain("before message 1")
    expect(failureOf(1)).toContain("before a rewind")
  })
})

it("findExceededBound (P8) reports a table that exceeds its limit or is missing", () => {
  const bounds = computeBounds({ ...LIMITS, earlyVotesMax: 2 }, toGroupShape(Bracha.spec, 4))
  const empty = Object.fromEntries(Object.keys(bounds).map((table) => [table, 0]))
  expect(findExceededBound(empty, bounds)).toBeUndefined()
  expect(findExceededBound({ ...empty, deferred: 3 }, bounds)).toBe(
    "table deferred has 3 entries (limit: 2)"
  )
  expect(findExceededBound({ ...empty, sessions: 5000 }, bounds)).toContain("sessions has 5000")
  expect(findExceededBound({}, bounds)).toContain("is missing")
})

describe("P12: a handler that throws", () => {
  const broken = (spec: ProtocolSpec, throws: (text: string) => boolean): ProtocolSpec =>
    wrapHandlers(spec, (run, of) => {
      if (of.kind !== "method" || of.method.name !== "echo") return run
      return (context) => {
        if (throws((context.votes?.message ?? context.message).text)) throw new Error("planted")
        return run(context)
      }
    })
  const options: Omit<SimulateOptions, "seed"> = {
    spec: Bracha.spec,
    nodes: 4,
    byzantine: 0,
    model: "byzantine",
    choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }, { text: "b" }] }),
    faults: "all",
    crash: true,
    guarantees: { totality: true, quorums: true },
    expectedThrows: /planted/
  }

  it("fails no call if it throws on one node, because three other nodes reply", () => {
    const decorate = {
      spec: (spec: ProtocolSpec, node: number) =>
        node === 2 ? broken(spec, (text) => text === "b") : spec
    }
    for (let seed = 1; seed <= scaleSeeds(8); seed++) {
      // Runs in which a node lost its disk are skipped, because two nodes would be faulty.
      const run = simulate({ ...options, leader: 0, crash: seed % 2 === 0, seed, decorate })
      if (run.correct.length < 4) continue
      expect(run.failure, `seed ${seed}`).toBeUndefined()
    }
  })

  it("fails only the affected calls if it throws on every node", () => {
    const decorate = { spec: (spec: ProtocolSpec) => broken(spec, (text) => text === "b") }
    let [answered, failed] = [0, 0]
    for (let seed = 1; seed <= 20; seed++) {
      const run = simulate({ ...options, faults: "none", seed, decorate })
      expect(run.failure).toMatch(/call \d+ failed: handler_threw/)
      const calls = run.checkers.calls.filter(({ result }) => result !== undefined)
      answered += calls.filter(({ result }) => result!.ok).length
      failed += calls.filter(({ result }) => !result!.ok).length
    }
    expect(failed).toBe(20)
    expect(answered).toBeGreaterThan(3)
  })
})

describe.each(Object.keys(PROTOCOLS))("P14 in %s: a stuck member", (name) => {
  const slowest = (run: SimulationRun): number =>
    Math.max(...run.checkers.calls.map(({ calledMs, endedMs }) => endedMs - calledMs))
  const stuck: ReadonlyArray<readonly [string, (parts: ScriptContext) => void]> = [
    ["its disk stalls", ({ nodes }) => nodes[1]!.stallDisk(8000)],
    ["its process has crashed", ({ nodes }) => nodes[1]!.crash()],
    [
      "its links lose all messages",
      ({ nodes, world }) => {
        for (const { node } of nodes) if (node !== 2) world.network.mute(2, node, 8000)
      }
    ]
  ]
  it.each(stuck)("does not delay the other members when %s", (_, happens) => {
    for (let seed = 1; seed <= scaleSeeds(2); seed++) {
      const options = { ...makeFaultFreeRun(name, seed), clients: 3, callsPerClient: 6 }
      const baseline = simulate(options)
      const run = simulate({
        ...options,
        script: (parts) => {
          parts.world.time.after(400, () => happens(parts))
          parts.world.time.after(9000, () => parts.nodes[1]!.boot())
        }
      })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      // A call may need a slower quorum, but does not wait for the stuck member.
      expect(slowest(run), `seed ${seed}`).toBeLessThan(1000 + 2 * slowest(baseline))
    }
  })
})
