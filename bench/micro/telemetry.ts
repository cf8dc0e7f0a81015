/**
 * Measures the overhead of telemetry by running the same quorum calls with no telemetry, with
 * metrics, and with metrics and traces. The groups are interleaved within one process, because JIT
 * compilation varies between processes by more than the overhead being measured.
 */
import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtemp, rm } from "node:fs/promises"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { findFreeAddresses } from "../../tools/lib/freePorts.ts"
import { DATA_ROOTS } from "../harness/cluster.ts"
import type { LocalBench, Measurement, Settings } from "../harness/types.ts"
import type { FromWorker, Round, ToWorker, Variant } from "./telemetryWorker.ts"

const WORKER = fileURLToPath(new URL("./telemetryWorker.ts", import.meta.url))
const VARIANTS: ReadonlyArray<Variant> = ["nothing", "metrics", "traces"]
/**
 * Groups that start later run slower. To cancel this bias, each variant gets two groups, and the
 * second set of groups starts in reverse order. A group's `place` is its index in this list.
 */
const GROUP_VARIANTS: ReadonlyArray<Variant> = [...VARIANTS, ...VARIANTS.toReversed()]
/** Rounds are short, so that background load affects all variants equally. */
const ROUND_MS = 100

export const telemetry: LocalBench = {
  kind: "local",
  description: "CPU overhead of metrics and of 1% trace sampling on quorum calls",
  transports: ["http2"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  run: async (settings) => {
    const folder = await mkdtemp(join(DATA_ROOTS[settings.logs], "quorate-bench-"))
    // Discard the nodes' standard output, which would otherwise mix with the results.
    const child = fork(WORKER, [], { stdio: ["ignore", "ignore", "inherit", "ipc"] })
    try {
      for (const [place, variant] of GROUP_VARIANTS.entries()) {
        const addresses = await findFreeAddresses(settings.nodes)
        const groupFolder = await mkdtemp(join(folder, `${variant}-`))
        const given = { ...settings, addresses, directory: groupFolder }
        await callWorker(child, { kind: "begin", place, variant, settings: given })
      }
      return await measure(settings, child)
    } finally {
      if (child.connected) child.disconnect()
      await rm(folder, { recursive: true, force: true })
    }
  }
}

const callWorker = async (child: ChildProcess, message: ToWorker): Promise<Round> => {
  const cleanup = new AbortController()
  const { signal } = cleanup
  child.send(message)
  const ended = once(child, "exit", { signal }).then(([code]) => {
    throw new Error(`benchmark worker exited unexpectedly (exit code ${code})`)
  })
  try {
    const [answer] = (await Promise.race([once(child, "message", { signal }), ended])) as [
      FromWorker
    ]
    if (answer.kind === "failed") throw new Error(answer.reason)
    return answer
  } finally {
    ended.catch(() => {})
    cleanup.abort()
  }
}

const measure = async (
  { seconds, warmupSeconds }: Settings,
  child: ChildProcess
): Promise<Measurement> => {
  const runRound = (place: number): Promise<Round> =>
    callWorker(child, { kind: "round", place, ms: ROUND_MS })
  const warmups = (warmupSeconds * 1000) / ROUND_MS
  for (let i = 0; i < Math.max(GROUP_VARIANTS.length, warmups); i++)
    await runRound(i % GROUP_VARIANTS.length)
  const rounds: Array<ReadonlyArray<Round>> = []
  for (let i = 0; i < Math.max(3, (seconds * 1000) / ROUND_MS / GROUP_VARIANTS.length); i++) {
    const results: Array<Round> = []
    for (const place of getRoundOrder(i)) results[place] = await runRound(place)
    rounds.push(results)
  }
  return summarize(rounds)
}

/** Rotates and periodically reverses the groups, so that each visits all positions equally. */
const getRoundOrder = (round: number): ReadonlyArray<number> => {
  const rotated = GROUP_VARIANTS.map((_, place) => (place + round) % GROUP_VARIANTS.length)
  return (round / GROUP_VARIANTS.length) % 2 < 1 ? rotated : rotated.toReversed()
}

type CounterField = "operations" | "errors" | "cpuUs" | "elapsedUs" | "spans"
const sum = (of: ReadonlyArray<Round>, field: CounterField): number =>
  of.reduce((total, it) => total + it[field], 0)

const summarize = (rounds: ReadonlyArray<ReadonlyArray<Round>>): Measurement => {
  const plain = rounds.flatMap((found) => filterByVariant(found, "nothing"))
  const all = rounds.flat()
  return {
    ...plain.at(-1)!,
    operations: sum(plain, "operations"),
    errors: sum(all, "errors"),
    elapsedUs: sum(plain, "elapsedUs"),
    cpuUs: { client: 0, nodes: sum(plain, "cpuUs") },
    extraMetrics: {
      rounds: rounds.length,
      metricsPercent: computeOverheadPercent(rounds, "metrics"),
      tracesPercent: computeOverheadPercent(rounds, "traces"),
      spans: sum(all, "spans")
    }
  }
}

const filterByVariant = (results: ReadonlyArray<Round>, variant: Variant): ReadonlyArray<Round> =>
  results.filter((_, place) => GROUP_VARIANTS[place] === variant)

/**
 * Returns a variant's CPU overhead per call, as a percentage of the cost without telemetry. It
 * compares first quartiles, because background load can only make a round more expensive.
 */
const computeOverheadPercent = (
  rounds: ReadonlyArray<ReadonlyArray<Round>>,
  variant: Variant
): number => {
  const firstQuartile = (which: Variant): number => {
    const perCall = rounds
      .map((found) => filterByVariant(found, which))
      .map((of) => sum(of, "cpuUs") / sum(of, "operations"))
      .sort((a, b) => a - b)
    return perCall[perCall.length >> 2]!
  }
  return Math.round((firstQuartile(variant) / firstQuartile("nothing") - 1) * 1000) / 10
}
