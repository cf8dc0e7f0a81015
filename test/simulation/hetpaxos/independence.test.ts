/** A learner makes progress while the nodes that only another learner needs are down. */

import { readFileSync } from "node:fs"
import { Effect } from "effect"
import { type GroupConfig, type QuorumRule, StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { log as application } from "../../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos } from "../../../apps/hetpaxos/protocol.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import { flattenStep } from "../../../src/server/engine/types/directive.ts"
import { simulate, toPrograms } from "../../../src/testing/internal.ts"
import type {
  LearnerOptions,
  ScriptContext
} from "../../../src/testing/simulator/run/simulateOptions.ts"
import { RUNS, withWindow } from "../../sim/protocols.ts"
import { agree, threshold } from "../../support/hetpaxos/graphs.ts"

const readLearners = (path: string) => {
  const { learners, agree, allowStalls }: GroupConfig = JSON.parse(readFileSync(path, "utf8"))
  return { nodes: 5, learners, agree, allowStalls }
}
const PAYMENTS = readLearners("apps/hetpaxos/payments.json")
const STALLING = readLearners("test/support/stallingPayments.json")

const both = (one: QuorumRule, other: QuorumRule) => ({ needed: 2, of: [one, other] })
/** The quorums of the paper's example: two organizations and three third-party acceptors. */
const ORGANIZATIONS = {
  nodes: 9,
  learners: {
    blue: { quorum: both(threshold(2, "123"), threshold(2, "456")) },
    red: { quorum: both(threshold(2, "789"), threshold(2, "456")) }
  },
  agree: [agree("blue", threshold(6, "123456")), agree("red", threshold(6, "456789"))]
}

const OUTAGE_MS = 10_000
/** A checkpoint is due after half of the window. */
const WINDOW = 4

const client = StateMachine.client(Log, HetPaxos, { timeout: 2 * OUTAGE_MS })
const appendAndRead = (appends: number) =>
  client.append({ text: "entry" }).pipe(
    Effect.repeat({ times: appends - 1 }),
    Effect.flatMap(({ position }) => client.get({ position })),
    Effect.filterOrFail(({ text }) => text === "entry")
  )

/**
 * Runs one client per learner. The nodes in `down` crash after the first reply and restart later.
 * Samples the state of the `observer` node during the outage.
 */
const outage = (
  group: LearnerOptions & { readonly nodes: number },
  down: ReadonlyArray<number>,
  { observer = 3, appends = 10 } = {}
) => {
  const run = RUNS["hetpaxos"]!
  const answers: Array<{ readonly atMs: number; readonly client: number }> = []
  const reports: Array<string> = []
  const peak = { slots: 0, sentBytes: 0, logBytes: 0 }
  let log: { readonly bytes: number } | undefined
  let indexes: { readonly [learner: string]: number } = {}
  let fetches = 0
  let downAtMs = 0

  const script = ({ world: { time }, nodes }: ScriptContext): void => {
    const observe = () => {
      const { engine } = nodes[observer - 1]!.running!
      peak.sentBytes = Math.max(peak.sentBytes, engine.status.size()["sentBytes"]!)
      peak.logBytes = Math.max(peak.logBytes, log!.bytes)
      indexes = engine.status.learnerIndexes
    }
    const crashAfterFirstAnswer = (): void => {
      if (answers.length === 0) {
        time.after(10, crashAfterFirstAnswer)
        return
      }
      downAtMs = time.nowMs
      for (let ms = 0; ms < OUTAGE_MS; ms += 100) time.after(ms, observe)
      for (const node of down) {
        nodes[node - 1]!.crash()
        time.after(OUTAGE_MS, () => nodes[node - 1]!.boot())
      }
    }
    crashAfterFirstAnswer()
  }
  const observed = wrapHandlers(withWindow(run.spec, WINDOW), (handler) => (context: any) => {
    const step = handler(context)
    if (context.self !== observer) return step
    peak.slots = Math.max(peak.slots, context.state.open.size + context.state.decided.size)
    for (const it of flattenStep(step) as Array<any>)
      if (it?.event === "slot blocked") reports.push(it.detail)
    return step
  })

  const { failure, errors, completed, trust, limits } = simulate({
    ...run,
    ...group,
    spec: observed,
    choices: [],
    programs: toPrograms(hetpaxos(application), [appendAndRead(appends), appendAndRead(appends)]),
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 0,
    behavior: { gapMsMax: 1 },
    // With small limits, a short outage is enough for nodes to discard messages and log segments.
    limits: { bodyBytesMax: 4_096, sentLogBytesMax: 8_192 },
    decorate: {
      fetch: (answer) => {
        fetches++
        return answer
      },
      log: (opened, node) => {
        if (node === observer) log = opened
        return opened
      }
    },
    trace: (line) => {
      const [, atMs, client] = line.match(/^(\d+) (\d+): answered/) ?? []
      if (atMs !== undefined) answers.push({ atMs: Number(atMs), client: Number(client) })
    },
    scriptMs: OUTAGE_MS,
    script
  })
  expect([failure, errors, completed]).toEqual([undefined, [], 2 * (appends + 1)])
  /** Returns the delay after the restart of each late reply to the learner's client. */
  const lateAnswers = (learner: string) =>
    answers
      .filter(({ client }) => trust.getLearner(client) === learner)
      .map(({ atMs }) => atMs - downAtMs - OUTAGE_MS)
      .filter((ms) => ms > 0)
  return { lateAnswers, reports, peak, limits, indexes, fetches }
}

describe("a learner with a live quorum", () => {
  it.each([
    { live: "bank", stopped: "customer", group: PAYMENTS, down: [4, 5], observer: 3 },
    { live: "customer", stopped: "bank", group: PAYMENTS, down: [1, 2], observer: 3 },
    { live: "red", stopped: "blue", group: ORGANIZATIONS, down: [1, 2, 3], observer: 4 }
  ])("$live proceeds while $down are down, and $stopped then catches up", (scenario) => {
    const { live, stopped, group, down, observer } = scenario
    const { lateAnswers, indexes, reports } = outage(group, down, { observer })
    expect(lateAnswers(live)).toEqual([])
    expect(indexes[live]! - indexes[stopped]!).toBeGreaterThan(WINDOW)
    expect(reports.at(-1)).toMatch(
      `learner "${stopped}" at slot ${indexes[stopped]! + 1}: no live quorum; only {`
    )
    expect(reports.join()).not.toContain(`"${live}"`)
    expect(lateAnswers(stopped)[0]).toBeLessThan(3_000)
  })

  it("does not wait for the other learner in a graph that sets allowStalls", () => {
    const { lateAnswers } = outage(STALLING, [4, 5], { appends: 6 })
    expect(lateAnswers("bank")).toEqual([])
    expect(lateAnswers("customer")).not.toEqual([])
  })

  it("lets the other learner catch up if that learner's quorum needs the nodes that lag", () => {
    const [red, blue] = [threshold(4, "12345"), threshold(4, "34567")]
    const group = {
      nodes: 7,
      learners: { red: { quorum: red }, blue: { quorum: blue } },
      agree: [agree("red", red), agree("blue", blue), agree("red blue", threshold(7, "1234567"))],
      allowStalls: true as const
    }
    expect(outage(group, [6, 7], { appends: 24 }).fetches).toBeGreaterThan(0)
  })

  it("keeps memory and disk bounded while the other learner's nodes are down", () => {
    const { peak, limits, indexes, fetches } = outage(PAYMENTS, [4, 5], { appends: 36 })
    // The messages that the customer's nodes missed are gone, so they catch up from a checkpoint.
    expect(fetches).toBeGreaterThan(0)
    expect(indexes["bank"]).toBeGreaterThan(8 * WINDOW)
    expect(peak.slots).toBeLessThanOrEqual(WINDOW)
    expect(peak.sentBytes).toBeLessThanOrEqual(limits.sentLogBytesMax)
    expect(peak.logBytes).toBeLessThanOrEqual(2 * limits.logSegmentBytes)
  })
})

describe("a slot that no learner can decide", () => {
  it("is reported for each learner as lacking a live quorum", () => {
    const { reports } = outage(PAYMENTS, [2, 4], { appends: 4 })
    const cause = String.raw`at slot \d+: no live quorum has joined the request for ballot \d`
    expect(reports[0]).toMatch(new RegExp(`^learner "bank" ${cause}; learner "customer" ${cause}$`))
  })
})
