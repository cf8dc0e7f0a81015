/**
 * The learner graph that the repository once shipped can deadlock although no node fails. Random
 * link delays must find that stall, and the liveness check must report it.
 */
import { expect, it } from "vitest"
import { choicesOf, FAULT_KINDS, groupOptions, simulate } from "../../../src/testing/index.ts"
import { RUNS } from "../../../tools/protocols.ts"

/** About one seed in twelve stalls. The search is long so that it survives changed schedules. */
const SEEDS_MAX = 300

it("link delays alone stall a learner graph that sets allowStalls", () => {
  const { spec, calls, promises } = RUNS["hetpaxos"]!
  const run = (file: string, seed: number) =>
    simulate({
      ...groupOptions(file),
      spec,
      promises,
      seed,
      choices: choicesOf(spec, calls),
      faults: Object.fromEntries(FAULT_KINDS.map((kind) => [kind, kind === "delay"])),
      crash: false,
      byzantine: 0,
      clients: 2,
      callsPerClient: 6,
      habits: { equivocates: false, gapMsMax: 300, openMax: 2 }
    })
  const stalls = (seed: number) => run("test/support/stallingPayments.json", seed)
  const seeds = Array.from({ length: SEEDS_MAX }, (_, i) => 48 + i)
  const seed = seeds.find((seed) => stalls(seed).failure !== undefined)
  expect(seed, `no stall in ${SEEDS_MAX} seeds`).toBeDefined()
  const { failure, crashes, byzantine, virtualMs, faultsEndMs } = stalls(seed!)
  expect(failure).toMatch(/no answer to call/)
  expect({ crashes, byzantine }).toEqual({ crashes: 0, byzantine: [] })
  expect(virtualMs - faultsEndMs).toBeGreaterThanOrEqual(60_000)
}, 300_000)
