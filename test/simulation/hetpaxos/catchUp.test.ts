import { expect, it } from "vitest"
import { getLeader, getTimeoutMs } from "../../../apps/hetpaxos/ballots.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import { encodeCalls, simulate } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"

it("hetpaxos catches up a restarted node by state transfer, so that it can vote again", () => {
  const { spec, model, nodes, calls, guarantees } = RUNS["hetpaxos"]!
  const answeredMs: Array<number> = []
  let fetched = 0
  const { failure } = simulate({
    spec,
    model,
    nodes,
    guarantees,
    choices: encodeCalls(spec, calls),
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 2,
    callsPerClient: 40,
    // Small limits make the other nodes delete the messages that node 4 missed.
    limits: { bodyBytesMax: 4_096, sentLogBytesMax: 8_192 },
    decorate: {
      fetch: (answer) => {
        fetched++
        return answer
      }
    },
    trace: (line) => {
      if (line.includes("answered")) answeredMs.push(Number.parseInt(line, 10))
    },
    scriptMs: 12_000,
    script: ({ world: { time }, nodes: all }) => {
      time.after(100, () => all[3]!.crash())
      time.after(6_000, () => all[3]!.boot())
      // While node 1 is down, every quorum includes node 4.
      time.after(7_500, () => all[0]!.crash())
      time.after(12_000, () => all[0]!.boot())
    }
  })
  expect(failure).toBeUndefined()
  expect(fetched).toBeGreaterThan(0)
  expect(answeredMs.filter((ms) => ms > 8_000 && ms < 12_000).length).toBeGreaterThan(5)
})

it("a hetpaxos node that rejected a client accepts a call that a correct node accepted", () => {
  const { calls, ...run } = RUNS["hetpaxos"]!
  const answeredMs: Array<number> = []
  const { failure } = simulate({
    ...run,
    choices: encodeCalls(run.spec, calls),
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 2,
    callsPerClient: 6,
    decorate: {
      spec: (spec, node) =>
        wrapHandlers(spec, (handler) => (context: any) => {
          if (node !== 4 || context.calls === undefined) return handler(context)
          const refusing = Object.assign(Object.create(context.calls), { hasSeen: () => false })
          return handler({ ...context, calls: refusing })
        })
    },
    trace: (line) => {
      if (line.includes("answered")) answeredMs.push(Number.parseInt(line, 10))
    },
    scriptMs: 10_000,
    script: ({ world: { time }, nodes }) => {
      // While node 1 is down, every quorum includes node 4.
      time.after(100, () => nodes[0]!.crash())
      time.after(10_000, () => nodes[0]!.boot())
    }
  })
  expect(failure).toBeUndefined()
  expect(answeredMs.filter((ms) => ms < 10_000).length).toBeGreaterThan(5)
})

it("hetpaxos replaces a leader without a timeout if the others reject a call in its batch", () => {
  const { calls, ...run } = RUNS["hetpaxos"]!
  let changes = 0
  let longestWaitMs = 0
  const { failure } = simulate({
    ...run,
    choices: encodeCalls(run.spec, calls),
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 1,
    callsPerClient: 6,
    decorate: {
      spec: (spec, node) =>
        wrapHandlers(spec, (handler) => (context: any) => {
          const { state, system, clock } = context
          const waiting = state?.waiting
          if (node === 4 || waiting === undefined || context.calls === undefined)
            return handler(context)
          if (getLeader(waiting.slot, waiting.ballot, system) !== 4) return handler(context)
          longestWaitMs = Math.max(
            longestWaitMs,
            clock.uptimeMs - waiting.untilMs + getTimeoutMs(0)
          )
          const refusing = Object.assign(Object.create(context.calls), { hasSeen: () => false })
          return handler({ ...context, calls: refusing })
        })
    },
    trace: (line) => {
      if (line.includes("(leader: node 4)")) changes++
    }
  })
  expect(failure).toBeUndefined()
  expect(changes).toBeGreaterThan(0)
  expect(longestWaitMs).toBeLessThan(getTimeoutMs(0))
})
