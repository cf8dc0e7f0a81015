/**
 * The learner graph that the repository once shipped can deadlock although no node fails. Random
 * link delays must find that stall, and the liveness check must report it.
 */

import { expect, it } from "vitest"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import { flattenStep } from "../../src/server/engine/types/directive.ts"
import { encodeCalls, FAULT_KINDS, loadGroupOptions, simulate } from "../../src/testing/internal.ts"
import { RUNS } from "../sim/protocols.ts"
import { findSeed } from "../support/seeds.ts"

/** About one seed in twelve stalls. The search is long so that it survives changed schedules. */
const SEEDS_MAX = 300

it("link delays alone stall a learner graph that sets allowStalls", () => {
  const { spec, calls, guarantees } = RUNS["hetpaxos"]!
  const blocked: Array<string> = []
  const reporting = wrapHandlers(spec, (handler) => (context: unknown) => {
    const step = handler(context)
    for (const it of flattenStep(step) as Array<any>)
      if (it?.event === "slot blocked") blocked.push(it.detail)
    return step
  })
  const run = (file: string, seed: number) =>
    simulate({
      ...loadGroupOptions(file),
      spec: reporting,
      guarantees,
      seed,
      choices: encodeCalls(spec, calls),
      faults: Object.fromEntries(FAULT_KINDS.map((kind) => [kind, kind === "delay"])),
      crash: false,
      byzantine: 0,
      clients: 2,
      callsPerClient: 6,
      behavior: { equivocates: false, gapMsMax: 300, openMax: 2 }
    })
  let last: ReturnType<typeof run> | undefined
  findSeed("a stall", SEEDS_MAX, (seed) => {
    blocked.length = 0
    last = run("test/support/stallingPayments.json", seed)
    return last.failure !== undefined
  })
  const { failure, crashes, byzantine, virtualMs, faultsEndMs } = last!
  expect(failure).toMatch(/liveness: call \d+ .* never completed/)
  expect(blocked.join()).toMatch(/learner "bank" at slot \d+: conflicting votes for 2 values/)
  expect({ crashes, byzantine }).toEqual({ crashes: 0, byzantine: [] })
  expect(virtualMs - faultsEndMs).toBeGreaterThanOrEqual(60_000)
}, 300_000)
