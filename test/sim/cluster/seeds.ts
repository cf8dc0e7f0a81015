/** `npm run sim -- --protocol cluster`: simulates a batch of seeds, and reports their failures. */
import { formatFaults } from "../../../src/testing/report/formatFaults.ts"
import { formatDropList } from "../dropList.ts"
import type { BatchResult, SeedBatch } from "../seedBatch.ts"
import { type ClusterRun, simulateCluster } from "./simulate.ts"

/** The value of `--protocol` that selects this simulation. */
export const CLUSTER = "cluster"

type Batch = Pick<SeedBatch, "first" | "count" | "faults" | "drop" | "shrink" | "trace">

export const runClusterSeeds = async (batch: Batch): Promise<BatchResult> => {
  const { first, count, faults, drop } = batch
  const trace = batch.trace ? (line: string) => void process.stderr.write(`${line}\n`) : undefined
  const failures: Array<string> = []
  const hashes: Array<string> = []
  let [answered, steps, virtualMs] = [0, 0, 0]
  for (let seed = first; seed < first + count; seed++) {
    const run = await simulateCluster({ seed, faults, drop, trace })
    const { time, hash, failure } = run.scheduler
    answered += run.answered
    steps += time.steps
    virtualMs += time.nowMs
    hashes.push(hash.digest())
    if (failure !== undefined) failures.push(await describeFailure(batch, seed, run))
  }
  const sums = { answered, steps, virtualMs, hashes, traffic: {} }
  return { failures, ...sums, recoveries: [], recorded: undefined }
}

/** Returns the violation, the faults that led to it, and the command that reproduces it. */
const describeFailure = async (batch: Batch, seed: number, failed: ClusterRun): Promise<string> => {
  const { faults } = batch
  let [run, drop] = [failed, batch.drop]
  for (let fault = batch.shrink ? run.planned : 0; fault > 0; fault--) {
    const candidateDrop = new Set([...drop, fault])
    const smaller = await simulateCluster({ seed, faults, drop: candidateDrop })
    if (smaller.scheduler.failure !== undefined) [run, drop] = [smaller, candidateDrop]
  }
  const command =
    `npm run sim -- --protocol ${CLUSTER} --seed ${seed} --runs 1 --faults ${faults}` +
    (drop.size > 0 ? ` --drop ${formatDropList(drop)}` : "")
  return [
    `seed ${seed}: ${run.scheduler.failure}`,
    ...formatFaults("Injected faults", run.schedule),
    "To reproduce the run:",
    `  ${command}\n`
  ].join("\n")
}
