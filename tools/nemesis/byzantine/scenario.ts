/**
 * `npm run nemesis -- --protocol NAME`: injects faults into a Byzantine group of real processes.
 *
 * The run fails if the history has an anomaly, if a learner stalls, or if a node exits by itself.
 * A *pause* is an interval in which no write of some learner is acknowledged.
 */
import { mkdtemp, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { Prng } from "../../../src/base/prng.ts"
import { findFreeAddresses } from "../../lib/freePorts.ts"
import { Network } from "../core/network.ts"
import { Cluster } from "./cluster.ts"
import { BYZANTINE_FAULTS, OTHER_LEARNERS_DOWN } from "./faults.ts"
import type { Target } from "./protocols.ts"

export interface ByzantineOptions {
  readonly seconds: number
  /** The number of equal nodes. Default: the target's own group. */
  readonly nodes: number | undefined
  readonly clients: number
  readonly seed: number
  /** The only fault to inject. Default: all faults, in random order. */
  readonly fault: string | undefined
}

/** The pauses in milliseconds, by the fault that caused them. */
type Pauses = Map<string, Array<number>>

const BETWEEN_FAULTS_MS_MAX = 2_000

/** Returns a learner's longest pause between `fromMs` and now. */
const longestPause = (cluster: Cluster, learner: string, fromMs: number): number => {
  const acknowledged = cluster
    .writesOf(learner)
    .map(({ endedMs }) => endedMs)
    .filter((endedMs) => endedMs > fromMs)
    .sort((a, b) => a - b)
  let [previousMs, longestMs] = [fromMs, 0]
  for (const timeMs of [...acknowledged, performance.now()]) {
    longestMs = Math.max(longestMs, timeMs - previousMs)
    previousMs = timeMs
  }
  return longestMs
}

const injectFaults = async (
  cluster: Cluster,
  { seconds, seed, fault }: ByzantineOptions,
  pauses: Pauses
): Promise<void> => {
  const random = new Prng(seed)
  const applicable = Object.keys(BYZANTINE_FAULTS).filter(
    (name) => name !== OTHER_LEARNERS_DOWN || cluster.independentLearners.length > 0
  )
  const record = (name: string, pauseMs: number) =>
    pauses.set(name, [...(pauses.get(name) ?? []), pauseMs])
  const untilMs = performance.now() + seconds * 1_000
  let remaining: Array<string> = []
  while (performance.now() < untilMs) {
    if (remaining.length === 0) remaining = random.shuffled(fault ? [fault] : applicable)
    const name = remaining.pop()!
    const beganMs = performance.now()
    try {
      const injected = await BYZANTINE_FAULTS[name]!(cluster, random)
      const { variant, availableMs = beganMs, learners = cluster.learners } = injected
      const endedMs = performance.now()
      await cluster.progress()
      await cluster.caughtUp()
      await sleep(random.below(BETWEEN_FAULTS_MS_MAX))
      const pauseOf = (learner: string): number =>
        longestPause(cluster, learner, learners.includes(learner) ? availableMs : endedMs)
      record(variant ? `${name} (${variant})` : name, Math.max(...cluster.learners.map(pauseOf)))
    } catch (cause) {
      throw new Error(`fault "${name}": ${(cause as Error).message}`, { cause })
    }
    for (const replica of cluster.replicas) {
      const failure = replica.failure()
      if (failure !== undefined) throw failure
    }
  }
}

const formatReport = ({ history: { operations } }: Cluster, pauses: Pauses): string => {
  const unknown = operations.filter(({ outcome }) => outcome.kind === "unknown").length
  const rows = [...pauses.keys()].sort().map((name) => {
    const sorted = pauses.get(name)!.toSorted((a, b) => a - b)
    const [median, longest] = [sorted[sorted.length >> 1]!, sorted.at(-1)!].map(Math.round)
    return `${name}: ${sorted.length} times, median pause ${median} ms, longest ${longest} ms\n`
  })
  return `${operations.length} operations, ${unknown} with an unknown outcome\n${rows.join("")}`
}

/** Runs the scenario and prints its report. Returns true if the group stayed safe and live. */
export const runByzantine = async (target: Target, options: ByzantineOptions): Promise<boolean> => {
  const config = target.group(options.nodes)
  const folder = await mkdtemp(join(tmpdir(), "quorate-nemesis-"))
  const network = await Network.open(await findFreeAddresses(config.nodes.length), options.seed)
  const cluster = new Cluster(target, config, network, folder)
  const pauses: Pauses = new Map()
  let failure: string | undefined
  try {
    await cluster.start(options.clients, options.seed)
    await cluster.progress()
    await injectFaults(cluster, options, pauses)
    await cluster.finish()
  } catch (error) {
    failure = (error as Error).message
  } finally {
    await cluster.close()
    await network.close()
  }
  const anomaly = target.findAnomaly(cluster.history.operations)
  process.stdout.write(
    `${formatReport(cluster, pauses)}${anomaly ?? "the history has no anomaly"}\n`
  )
  if (failure !== undefined) process.stderr.write(`nemesis: ${failure}\n`)
  const passed = failure === undefined && anomaly === undefined
  if (passed) await rm(folder, { recursive: true, force: true })
  else process.stderr.write(`nemesis: the node logs and data directories are in ${folder}\n`)
  return passed
}
