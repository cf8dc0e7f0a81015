/** The report of a failed simulation leads from the violated property to its cause. */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect } from "effect"
import { linearizable, ModelChecker, operation, Simulation } from "quorate/testing"
import { onTestFinished } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import type { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { write } from "../../examples/register/register.ts"
import { runToEnd } from "../../src/base/runToEnd.ts"
import type { MethodsOf } from "../../src/runtime/Service.ts"
import {
  checkRun,
  recordFailure,
  type Strategy,
  toSimulateOptions
} from "../../src/testing/internal.ts"
import { FIND_PATH } from "../../src/testing/model-checker/explorerPage.ts"
import { formatFaults } from "../../src/testing/report/formatFaults.ts"
import { makeReport } from "../../src/testing/report/report.ts"
import { formatReproduction } from "../../src/testing/report/reproduction.ts"
import { layOut } from "../../src/viewer/layout.ts"
import { readRun } from "../../src/viewer/run.ts"
import { listBugs, loadSuite } from "../bugs/suites.ts"
import { parseDropList } from "../sim/dropList.ts"
import { RUNS } from "../sim/protocols.ts"
import { runSeeds } from "../sim/seeds.ts"
import { makeTempDir } from "../support/processes/program.ts"
import {
  BROADCAST_OPTIONS,
  HastyBroadcast,
  WeakBroadcast
} from "../support/protocols/buggyBroadcast.ts"
import { findSeed } from "../support/seeds.ts"

const failureOf = <A, E>(check: Effect.Effect<A, E>) => Effect.runPromise(Effect.flip(check))

/** Evaluates the last line of a report, as if it had been pasted into a test. */
const paste = (report: string, scope: object = {}) =>
  new Function(...Object.keys(scope), `return ${report.split("\n").at(-1)}`)(
    ...Object.values(scope)
  )

const getFailingCall = (report: string): number =>
  Number(/^Failing call: call (\d+),/m.exec(report)![1])

/** Returns the report of a run in which call 1 failed after the given faults. */
const reportFaults = (
  overrides: { readonly durable?: boolean },
  rows: ReadonlyArray<readonly [position: number, strategy: Strategy, text: string]>
): string => {
  const calm = { ...BROADCAST_OPTIONS, faults: "none", ...overrides } as const
  const options = { ...toSimulateOptions(Bracha, calm, Context.empty()), seed: 1 }
  const checked = checkRun(options, undefined)
  const faults = rows.map(([position, strategy, text], atMs) => ({
    atMs,
    position,
    strategy,
    text
  }))
  const violation = { property: "agreement", call: 1, detail: "call 1" } as const
  const failed = { ...checked, run: { ...checked.run, faults }, violation }
  return makeReport(options, failed).report
}

const hasty = await failureOf(Simulation.check(HastyBroadcast, BROADCAST_OPTIONS))

describe("the report of a failed simulation", () => {
  it("starts with the property, the failing call and the votes that led to it", () => {
    const call = getFailingCall(hasty.message)
    expect(hasty.message.split("\n").slice(0, 5)).toEqual([
      `Violated property: agreement (seed ${hasty.seed})`,
      expect.stringMatching(`agreement: node \\d replied to call ${call} with .*, but node \\d`),
      expect.stringMatching(/^Failing call: call \d+, broadcast \{text: "."\}, made by client \d+/),
      expect.stringMatching(/^What led to the step of node \d at \d+ ms:$/),
      expect.stringMatching(
        /^ {2}at [\d, ]+ ms: nodes? [\d, ]+ \(.+\) (sent|received) echo in call /
      )
    ])
    expect(hasty.message).toMatch(/\nByzantine nodes:\n {2}node \d \(.+\)\n/)
  })

  it("names the client that equivocated in the failing call, and what it sent", () => {
    const client = /made by (client \d+)/.exec(hasty.message)![1]
    const sent = 'broadcast \\{text: "."\\} to nodes? [\\d, ]+'
    expect(hasty.message).toMatch(
      new RegExp(
        `\n  ${client}\n    equivocated in call ${getFailingCall(hasty.message)}: ` +
          `sent ${sent} and ${sent}\n`
      )
    )
  })

  it("names the Byzantine node and the call that stalled, before any other fault", async () => {
    const { message } = await failureOf(
      Simulation.check(WeakBroadcast, { ...BROADCAST_OPTIONS, mayLag: true }, (run) =>
        run.replied("broadcast", 3)
      )
    )
    expect(message).toMatch(
      /^Violated property: liveness .*\n.*\nFailing call: .*\nWaiting handlers:/
    )
    expect(message).toMatch(/\nByzantine nodes:\n {2}node \d (.*\n)+Injected faults/)
    expect(
      message.split("Injected faults")[1]!.match(/^ {2}at \d+ ms/gm)?.length ?? 0
    ).toBeLessThanOrEqual(6)
  })

  it("blames the Byzantine node when the run has no other fault", async () => {
    const options = { ...BROADCAST_OPTIONS, byzantine: [4], faults: "none" } as const
    const { message } = await failureOf(
      Simulation.check(Bracha, options, () => ({ holds: false, reason: "never" }))
    )
    expect(message).toMatch(/^Violated property: the test's property \(seed 1\)\n {2}never\n/)
    expect(message).toMatch(/\nByzantine nodes:\n {2}node 4 \(.+\)\n/)
    expect(message).toContain("\nInjected faults: none\n")
  })

  it("says when more nodes are Byzantine than the group tolerates", async () => {
    const options = { ...BROADCAST_OPTIONS, byzantine: [3, 4], faults: "none" } as const
    const { message } = await failureOf(
      Simulation.check(Bracha, options, () => ({ holds: false, reason: "never" }))
    )
    expect(message).toContain("\nThis exceeds the faults that the group tolerates (f = 1).\n")
    expect(hasty.message).not.toContain("exceeds")
  })

  it("shows the faults that concern the failing call, and both ends of a silence", () => {
    const report = reportFaults({}, [
      [1, "conceal", "withheld echo in call 1"],
      [1, "conceal", "withheld echo in call 10"],
      [2, "silence", "fell silent"],
      [2, "silence", "resumed"],
      ...[3, 4, 5, 6, 7].map((position) => [position, "pause", "paused"] as const)
    ])
    expect(report).toMatch(/in call 1 \(one of 2 such messages\)\n.* fell silent\n.* resumed\n/)
  })

  it.each([true, false])("says whether a crash loses a node's state (durable: %s)", (durable) => {
    const report = reportFaults({ durable }, [[1, "restart", "crashed"]])
    expect(report.includes("a crash loses all of a node's state")).toBe(!durable)
  })

  it("ends with options that reproduce the run", async () => {
    const options = paste(hasty.message)
    expect(options).toMatchObject({ seed: hasty.seed, runs: 1 })
    expect((await failureOf(Simulation.check(HastyBroadcast, options))).message).toBe(hasty.message)
  })

  it("names the call of a non-linearizable operation, and refers to client programs", async () => {
    const clients = [operation("write", "a", write("a"))]
    const model = { initial: 0, operations: { write: () => ({ state: 0, output: "never" }) } }
    const check = (options: Simulation.Options<any, any>) =>
      failureOf(
        Simulation.check(RegisterNode, options, (run) =>
          linearizable(run.operations, model)
        ) as Effect.Effect<unknown, Simulation.SimulationError>
      )
    const { message } = await check({ nodes: 3, clients, seed: 6, corpus: makeTempDir() })
    expect(message).toMatch(/^Violated property: linearizability \(seed 6\)\n/)
    expect(message).toMatch(/^Failing call: call 2, /m)
    expect(message).toMatch(/\n {2}\{ nodes: 3, clients, seed: 6, runs: 1 \}$/)
    expect((await check(paste(message, { clients }))).message).toBe(message)
  })

  it("identifies the failing call by the same number as the diagram", () => {
    const page = readFileSync(/^Diagram: (.*)$/m.exec(hasty.message)![1]!, "utf8")
    const run = readRun(JSON.parse(/id="run">(.*?)<\/script>/s.exec(page)![1]!))
    const call = run.calls.find(({ name }) => name === `call ${getFailingCall(hasty.message)}`)!
    expect(hasty.message).toContain(`made by ${call.client} at ${run.events[call.called]!.atMs} ms`)
    const replies = run.events.flatMap((event) =>
      event.kind === "final" && call.instances.has(`${event.lane}/${event.index}`) ? event.at : []
    )
    const violation = run.events.find((event) => event.kind === "violation")!
    expect(violation).toMatchObject({ property: "agreement", call: call.number })
    expect(violation.nodes).toHaveLength(2)
    expect(replies).toEqual(expect.arrayContaining([...violation.nodes]))
  })

  it.live("identifies the failing call by the same number as the stepper", () =>
    Effect.gen(function* () {
      const url = yield* ModelChecker.replay(HastyBroadcast, paste(hasty.message))
      const page = yield* Effect.promise(async () => (await fetch(url as string)).text())
      const call = getFailingCall(hasty.message)
      expect(page).toMatch(new RegExp(`id="failure">agreement: node \\d replied to call ${call} `))
      expect(page).toMatch(new RegExp(`broadcast \\{[^}]*\\} \\(call ${call}\\)`))
    }).pipe((test) => test as Effect.Effect<void>)
  )
})

it("shows both values and both votes of a Raft node that votes twice", async () => {
  const { suite, edits } = (await listBugs()).find(({ name }) => name === "raft-votes-twice")!
  const { options, simulate } = await loadSuite(suite, edits)
  /** Matches a vote for one candidate, and later a vote of the same term for another. */
  const twice =
    /sent vote of round (\d+) in terms\/1 to (node \d).*vote of round \1 in terms\/1 to (?!\2)/s
  findSeed("a report with two leaders in one term", 500, (seed) => {
    if (simulate(seed) === undefined) return false
    const recorded = runToEnd(recordFailure({ ...options, seed }, "", undefined))
    if (!twice.test(recorded.failure)) return false
    expect(recorded.failure).toMatch(/^Violated property: (agreement|durability|handlers do not)/)
    expect(recorded.failure.match(/^What led to /gm)).toHaveLength(2)
    const run = readRun(recorded)
    const { messages } = layOut(run, { call: run.violation!.cause, hidden: new Set() })
    expect(messages.length).toBeGreaterThan(4)
    expect(messages.length).toBeLessThan(run.messages.length / 4)
    return true
  })
})

it.each([
  ["pbft-small-ordering-quorum", /\(prepare\.agreed\.oneCorrect.*\) changed its state on 2 votes/],
  ["mysticeti-support-by-author", /equivocated in dag\/\d+: sent propose .* and propose /]
])("shows the earlier step that caused the violation of %s", async (bug, cause) => {
  const { suite, edits } = (await listBugs()).find(({ name }) => name === bug)!
  const { options, simulate } = await loadSuite(suite, edits)
  findSeed("a report with the cause", 50, (seed) => {
    if (simulate(seed) === undefined) return false
    return cause.test(runToEnd(recordFailure({ ...options, seed }, "", undefined)).failure)
  })
})

describe("the report of npm run sim", () => {
  it("starts with the violation, and ends with a command that reproduces the run", async () => {
    Object.assign(RUNS, { hasty: { ...RUNS["reliable-broadcast"], spec: HastyBroadcast.spec } })
    onTestFinished(() => void Reflect.deleteProperty(RUNS, "hasty"))
    const batch = { protocol: "hasty", nodes: 4, faults: "all", network: "envelopes" } as const
    const run = (first: number, count: number, drop: ReadonlyArray<number>, shrink: boolean) =>
      runSeeds({ ...batch, first, count, drop: new Set(drop), shrink, trace: false, record: false })
    const [report] = (await run(1, 3, [], true)).failures
    expect(report).toMatch(/^Violated property: .*\n(.*\n)*Byzantine nodes:\n/)
    const command = /npm run sim -- .* --seed (\d+) --runs 1 --faults all --drop ([\d,-]+)\n$/
    const [, seed, drop] = command.exec(report!)!
    const again = await run(Number(seed), 1, [...parseDropList(drop!)], false)
    expect(again.failures).toEqual([report])
  })
})

describe("formatFaults", () => {
  it.each([
    [undefined, "The last 5", 12],
    [-1, "Faults 1 to 5", 1],
    [7, "Faults 6 to 10", 6]
  ])("counts a long list by kind, and shows the faults around %s", (focus, shown, first) => {
    const faults = Array.from({ length: 16 }, (_, i) => ({
      kind: i % 4 === 0 ? "crash" : "partition",
      text: `fault ${i + 1}`
    }))
    expect(formatFaults("Injected faults", faults, focus)).toEqual([
      `Injected faults: 16 (12 partition, 4 crash). ${shown}:`,
      ...[0, 1, 2, 3, 4].map((i) => `  fault ${first + i}`)
    ])
  })
})

describe("the report of a counterexample", () => {
  const recipients = () => [1, 2]
  const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
  const options = { nodes: 4, byzantine: [4], calls, byzantineClient: true, recipients }
  const agreement = (group: ModelChecker.GroupState<MethodsOf<ReliableBroadcast>>) =>
    group.agreement("broadcast", ({ text }) => text)
  const check = (given: typeof options & { readonly onProgress?: () => void }) =>
    failureOf(ModelChecker.check(HastyBroadcast, given, agreement))

  it("ends with options that reproduce the counterexample in the model checker", async () => {
    const { message } = await check({ ...options, onProgress: () => {} })
    expect(message).toContain(" Take `recipients` from your test.\n")
    expect((await check(paste(message, { recipients }))).message).toBe(message)
  })

  it("ends with options that lead to the violation in the stepper", async () => {
    const { message, reason } = await check(options)
    const page = await ModelChecker.explore(
      HastyBroadcast,
      paste(message, { recipients }),
      agreement
    ).pipe(
      Effect.flatMap((url) => Effect.promise(() => fetch(new URL(FIND_PATH, url)))),
      Effect.flatMap((response) => Effect.promise(() => response.text())),
      Effect.scoped,
      Effect.runPromise
    )
    expect(page).toContain(reason.slice(0, reason.indexOf(" with ")))
  })
})

describe("formatReproduction", () => {
  it("writes plain data as source code that evaluates to the same data", () => {
    const options = { calls: { put: [{ "a-b": 1n, bytes: Uint8Array.of(1, 2), text: '"\n' }] } }
    const lines = formatReproduction("Paste this.", { ...options, runs: 100 }, 7)
    expect(paste(lines.join("\n"))).toEqual({ ...options, seed: 7, runs: 1 })
  })
})
