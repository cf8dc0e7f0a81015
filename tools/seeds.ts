/** Runs a protocol with some seeds in a row, in this thread. */
import {
  checkRun,
  choicesOf,
  faultText,
  type NetworkKind,
  type RecordedRun,
  recordRun,
  type SimulateOptions,
  shrink,
  type Traffic,
  trafficByKind
} from "quorate/testing"
import { RUNS } from "./protocols.ts"
import { REPLICATED_MODES, runReplicatedSeeds } from "./replicatedSeeds.ts"

/** The seeds to run: plain data, because workers get them. */
export interface Seeds {
  readonly protocol: string
  readonly nodes: number
  readonly first: number
  readonly count: number
  readonly faults: "none" | "all"
  readonly network: NetworkKind
  readonly drop: ReadonlySet<number>
  readonly shrink: boolean
  readonly trace: boolean
  /** Records the run; only for a single one. */
  readonly record: boolean
}

export interface SeedsDone {
  /** Failures, each with the line that repeats it. */
  readonly failures: ReadonlyArray<string>
  readonly answered: number
  readonly steps: number
  readonly virtualMs: number
  /** The hash of each run, in order. */
  readonly hashes: ReadonlyArray<string>
  readonly traffic: ReturnType<typeof trafficByKind>
  /** If `Seeds.record` asked for it. */
  readonly recorded: RecordedRun | undefined
}

export const runSeeds = async (seeds: Seeds): Promise<SeedsDone> =>
  seeds.protocol in REPLICATED_MODES ? runReplicatedSeeds(seeds) : runProtocolSeeds(seeds)

const runProtocolSeeds = (seeds: Seeds): SeedsDone => {
  const { first, count } = seeds
  const failures: Array<string> = []
  const hashes: Array<string> = []
  const traffic: Array<ReadonlyArray<Traffic>> = []
  let [answered, steps, virtualMs] = [0, 0, 0]
  let recorded: RecordedRun | undefined
  const { property } = RUNS[seeds.protocol]!
  const check = (options: SimulateOptions) => checkRun(options, property)
  for (let seed = first; seed < first + count; seed++) {
    const options = optionsOf(seeds, seed)
    const { run, why } = check(options)
    answered += run.answered
    steps += run.steps
    virtualMs += run.virtualMs
    hashes.push(run.hash)
    traffic.push(run.traffic)
    const failed = why === undefined ? undefined : describe(seeds, options, why, check)
    if (failed !== undefined) failures.push(failed.text)
    if (!seeds.record) continue
    const title = `${seeds.protocol}, ${seeds.nodes} nodes, seed ${seed}`
    const { drop = seeds.drop, text: failure } = failed ?? {}
    recorded = recordRun({ ...options, drop }, { title, failure }, check)
  }
  const sums = { answered, steps, virtualMs, hashes, traffic: trafficByKind(...traffic) }
  return { failures, ...sums, recorded }
}

const optionsOf = (seeds: Seeds, seed: number): SimulateOptions => {
  const { protocol, nodes, faults, network, drop } = seeds
  const { calls, startsAtOne = false, ...group } = RUNS[protocol]!
  const faulty = group.model === "byzantine" ? Math.floor((nodes - 1) / 3) : 0
  const choices = choicesOf(group.spec, calls)
  const trace = seeds.trace && { trace: (line: string) => void process.stderr.write(`${line}\n`) }
  return {
    byzantine: faulty,
    ...group,
    nodes,
    seed,
    choices,
    faults,
    crash: true,
    highIndexes: !startsAtOne,
    network,
    drop,
    ...trace
  }
}

/** Tells the failure, the faults that led to it, and the line that repeats it. */
const describe = (
  seeds: Seeds,
  options: SimulateOptions,
  found: string,
  check: Parameters<typeof shrink>[1]
): { readonly text: string; readonly drop: ReadonlySet<number> } => {
  const { protocol, nodes, faults, network } = seeds
  const shrunk = seeds.shrink ? shrink(options, check) : undefined
  const drop = shrunk?.drop ?? seeds.drop
  const left = shrunk?.run.faults.flatMap((fault, i) =>
    drop.has(i + 1) ? [] : [`  at ${fault.atMs} ms: ${faultText(fault)}\n`]
  )
  const repeat =
    `npm run sim -- --protocol ${protocol} --nodes ${nodes} --seed ${options.seed} --runs 1` +
    (faults === "all" ? " --faults all" : "") +
    (network === "links" ? " --network links" : "") +
    (drop.size > 0 ? ` --drop ${[...drop].sort((a, b) => a - b).join(",")}` : "")
  const why = shrunk?.why ?? found
  const text = `seed ${options.seed}: ${why}\n${left?.join("") ?? ""}  repeat: ${repeat}\n`
  return { text, drop }
}
