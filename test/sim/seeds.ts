/** Simulates a protocol with a range of consecutive seeds in the current thread. */

import { runToEnd } from "../../src/base/runToEnd.ts"
import type { Faults } from "../../src/testing/internal.ts"
import {
  checkRun,
  encodeCalls,
  FAULT_KINDS,
  type Property,
  type RecordedRun,
  type Recovery,
  recordFailure,
  recordRun,
  type SimulateOptions,
  shrink,
  sumTrafficByKind,
  type Traffic
} from "../../src/testing/internal.ts"
import { CLUSTER, runClusterSeeds } from "./cluster/seeds.ts"
import { formatDropList } from "./dropList.ts"
import { loadSimulation } from "./groupFiles.ts"
import { RUNS, type SimulatedProtocol } from "./protocols.ts"
import type { BatchResult, SeedBatch } from "./seedBatch.ts"
import { drawWeights } from "./weights.ts"

type RunSettings = Pick<SeedBatch, "faults" | "network"> & Partial<SeedBatch>

export const runSeeds = async (seeds: SeedBatch): Promise<BatchResult> =>
  seeds.protocol === CLUSTER ? runClusterSeeds(seeds) : runProtocolSeeds(seeds)

const runProtocolSeeds = (seeds: SeedBatch): BatchResult => {
  const { first, count } = seeds
  const failures: Array<string> = []
  const hashes: Array<string> = []
  const recoveries: Array<Recovery> = []
  const traffic: Array<ReadonlyArray<Traffic>> = []
  let [answered, steps, virtualMs] = [0, 0, 0]
  let recorded: RecordedRun | undefined
  const { protocol, group } = seeds
  const entry = group === undefined ? RUNS[protocol!]! : loadSimulation(group, protocol)
  const check = (options: SimulateOptions) => checkRun(options, entry.property)
  for (let seed = first; seed < first + count; seed++) {
    const options = buildOptions(entry, seeds, seed)
    const { run, reason } = check(options)
    answered += run.completed
    steps += run.steps
    virtualMs += run.virtualMs
    hashes.push(run.hash)
    traffic.push(run.traffic)
    if (run.recovery?.wasLeader === true) recoveries.push(run.recovery)
    const weights = options.weights ? ` with weights ${options.weights.join(":")}` : ""
    const title = `${group ?? protocol}, ${options.nodes} nodes${weights}, seed ${seed}`
    const failed =
      reason === undefined ? undefined : describeFailure(seeds, options, title, entry.property)
    if (failed !== undefined) failures.push(failed.failure)
    if (seeds.record) recorded = failed ?? recordRun(options, { title }, check)
  }
  const sums = { answered, steps, virtualMs, hashes, traffic: sumTrafficByKind(...traffic) }
  return { failures, ...sums, recoveries, recorded }
}

/** Returns the `faults` option without the kinds that the command or the entry excludes. */
const selectFaults = (
  { faults, only = FAULT_KINDS }: RunSettings,
  { without = [] }: SimulatedProtocol
): Faults => {
  const excluded = FAULT_KINDS.filter((kind) => !only.includes(kind) || without.includes(kind))
  if (faults === "none" || excluded.length === 0) return faults
  const required = only === FAULT_KINDS ? [] : only
  return Object.fromEntries([
    ...required.map((kind) => [kind, true]),
    ...excluded.map((kind) => [kind, false])
  ])
}

/** Returns the number of Byzantine nodes, or their IDs. */
const selectByzantine = (entry: SimulatedProtocol, seeds: RunSettings, seed: number) => {
  const { model, nodes, f = Math.floor(((seeds.nodes ?? nodes) - 1) / 3), byzantine = f } = entry
  // A learner is a party with its own quorums. Byzantine nodes can leave a learner without a
  // quorum, in which case the simulator cannot require that learner to make progress. Even seeds
  // therefore run without Byzantine nodes, so that every learner's progress is checked.
  const isSpared = entry.group?.system.learners !== undefined && seed % 2 === 0
  return model === "crash" || seeds.only !== undefined || isSpared ? 0 : byzantine
}

/** Returns the options with which `npm run sim` runs a seed. */
export const buildOptions = (
  entry: SimulatedProtocol,
  seeds: RunSettings,
  seed: number
): SimulateOptions => {
  const { nodes = entry.nodes, network, drop = new Set() } = seeds
  const { calls, startsAtOne = false, recoveryBound, ...group } = entry
  const choices = Object.keys(calls).length === 0 ? [] : encodeCalls(group.spec, calls)
  const trace = seeds.trace && { trace: (line: string) => void process.stderr.write(`${line}\n`) }
  const weights = drawWeights(entry, nodes, seed)
  const byzantine = selectByzantine(entry, seeds, seed)
  return {
    ...group,
    weights,
    // With weights, the simulator makes as many nodes Byzantine as the group tolerates.
    byzantine: weights !== undefined && byzantine !== 0 ? nodes : byzantine,
    nodes,
    seed,
    choices,
    faults: selectFaults(seeds, entry),
    crash: true,
    highIndexes: !startsAtOne,
    recovery: recoveryBound,
    hasEpilogues: true,
    network,
    drop,
    ...trace
  }
}

/** Returns the failing run with its report, which ends with the command that reproduces it. */
const describeFailure = (
  seeds: SeedBatch,
  options: SimulateOptions,
  title: string,
  property: Property | undefined
): RecordedRun & { readonly failure: string } => {
  const { protocol, group, faults, only, network } = seeds
  // Replay without tracing, because the first execution has already printed the trace.
  const { trace: _, ...quiet } = options
  const drop = (seeds.shrink ? runToEnd(shrink(quiet, property))?.drop : undefined) ?? seeds.drop
  const recorded = runToEnd(recordFailure({ ...quiet, drop }, title, property))
  const command =
    "npm run sim --" +
    (protocol === undefined ? "" : ` --protocol ${protocol}`) +
    (group === undefined ? ` --nodes ${options.nodes}` : ` --group ${group}`) +
    ` --seed ${options.seed} --runs 1` +
    (faults === "all" ? ` --faults ${only?.join() ?? "all"}` : "") +
    (network === "links" ? " --network links" : "") +
    (drop.size > 0 ? ` --drop ${formatDropList(drop)}` : "")
  return { ...recorded, failure: `${recorded.failure}\nTo reproduce the run:\n  ${command}\n` }
}
