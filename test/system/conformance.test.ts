/**
 * Checks the same guarantees over every transport: the simulator, links and unary calls. Real
 * connections pass through fault-injecting proxies. P9 and P13 do not depend on the transport.
 */
import { describe, expect, it } from "vitest"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import {
  GUARANTEE_CASES,
  type Run,
  SCENARIOS,
  type ScenarioName,
  TRANSPORTS
} from "../simulation/guarantees/conformance.ts"
import { runCheckedGroup } from "../support/sockets/checkedRun.ts"

/** Injects a bug that replaces the text of every reply. */
const corruptReplies = (spec: ProtocolSpec): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((method) => ({
    ...method,
    output: {
      ...method.output,
      encode: (reply: object) => method.output.encode({ ...reply, text: "otherwise" })
    }
  }))
})

it("the checkers detect an injected agreement violation on real sockets", async () => {
  const { throws } = SCENARIOS
  const planted = { throws: { node: 2, wrapProtocol: corruptReplies } }
  const few = throws.choices.slice(0, 8)
  const options = { ...throws, choices: few, faults: planted, network: "http2", seed: 1 } as const
  const { failure } = await runCheckedGroup(options)
  expect(failure).toMatch(
    /agreement: node \d replied to call \d+ with {text: .*}, but node \d replied with {text: /
  )
})

describe.each(TRANSPORTS)("guarantees over $name", ({ name, run, seeds }) => {
  /** The completed runs of each scenario, which the test cases share to save time. */
  const runs = new Map<ScenarioName, Array<Run>>()

  it.each(GUARANTEE_CASES)("$title", async ({ scenario, getCounters }) => {
    const completed = runs.get(scenario) ?? []
    runs.set(scenario, completed)
    // On real sockets, the messages that a fault affects depend on timing. Run more seeds until at
    // least one run has exercised the guarantee.
    const isTested = (): boolean =>
      getCounters(completed[0]!.seen).every((_, i) =>
        completed.some(({ seen }) => getCounters(seen)[i]! > 0)
      )
    while (completed.length < seeds.least || (!isTested() && completed.length < seeds.most)) {
      completed.push(await run(SCENARIOS[scenario], completed.length + 1))
    }
    for (const [i, { failure }] of completed.entries()) {
      expect(failure, `${scenario} over ${name}, seed ${i + 1}`).toBeUndefined()
    }
    expect(isTested(), JSON.stringify(completed.map(({ seen }) => seen))).toBe(true)
  })
})
