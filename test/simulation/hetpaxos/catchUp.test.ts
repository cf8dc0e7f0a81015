import { expect, it } from "vitest"
import { encodeCalls, simulate } from "#internal/testing"
import { getLeader, getTimeoutMs } from "../../../apps/hetpaxos/ballots.ts"
import { wrapHandlers } from "../../../src/server/handlers/wrapHandlers.ts"
import { RUNS } from "../../../tools/sim/protocols.ts"

it("a node that was away fetches the log, and takes part again", () => {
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
    // The others delete what the node lacks.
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
      // Without node 1, the others are a quorum only together with node 4.
      time.after(7_500, () => all[0]!.crash())
      time.after(12_000, () => all[0]!.boot())
    }
  })
  expect(failure).toBeUndefined()
  expect(fetched).toBeGreaterThan(0)
  expect(answeredMs.filter((ms) => ms > 8_000 && ms < 12_000).length).toBeGreaterThan(5)
})

it("a node takes what a correct one has taken, although it has refused the client", () => {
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
      // The others need node 4.
      time.after(100, () => nodes[0]!.crash())
      time.after(10_000, () => nodes[0]!.boot())
    }
  })
  expect(failure).toBeUndefined()
  expect(answeredMs.filter((ms) => ms < 10_000).length).toBeGreaterThan(5)
})

it("replaces a leader without a timeout if the other nodes refuse a call in its batch", () => {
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
