/** `npm run sim -- --protocol replicated`: simulates a sample `quorate-replicated` service. */
import { Table } from "quorate"
import { checkLinearizability, formatViolation, type Model } from "quorate/testing"
import { RejectedError, replicated } from "quorate-replicated"
import { type Inputs, READ } from "../../packages/quorate-replicated/src/simulation/clients.ts"
import { formatReport } from "../../packages/quorate-replicated/src/simulation/report.ts"
import {
  type ServiceRun,
  simulateService
} from "../../packages/quorate-replicated/src/simulation/simulateService.ts"
import { formatDropList } from "./dropList.ts"
import type { BatchResult, SeedBatch } from "./seedBatch.ts"

/** The value of `--protocol` that selects this simulation. */
export const REPLICATED = "replicated"

interface Seats {
  readonly owners: Table<string>
  sold: number
}
const book = (state: Seats, { seat, user }: { seat: string; user: string }) => {
  if (state.owners.has(seat)) throw new RejectedError(`${seat} is taken`)
  state.owners.set(seat, user)
  return ++state.sold
}
/** Lets a booking succeed that would have been rejected earlier. */
const clear = (state: Seats) => {
  for (const [seat] of state.owners.entries()) state.owners.delete(seat)
  state.sold = 0
}
const first = replicated({
  name: "sales",
  state: () => ({ total: 0, owners: new Table<string>(), sold: 0 }),
  commands: { add: (state, amount: number) => (state.total += amount), book, clear }
})

/**
 * Stores the total in cents. A migration that is skipped or repeated, or a command that runs on the
 * other version's state, therefore returns a result that is not linearizable.
 * @param padding makes the migration's result larger
 */
const makeSecond = (padding: string) =>
  replicated({
    name: "sales",
    version: 2,
    previous: first,
    migrate: ({ total, ...seats }) => ({ ...seats, cents: 100 * total, padding }),
    state: () => ({ cents: 0, owners: new Table<string>(), sold: 0, padding }),
    commands: { add: (state, amount: number) => (state.cents += 100 * amount) / 100, book, clear }
  })
const second = makeSecond("")
/** This migration needs several log entries, between which a fault can strike. */
const secondLarge = makeSecond("x".repeat(600_000))

const DIGITS = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]
const inputs: Inputs = {
  add: (draw) => 1 + draw(...DIGITS),
  book: (draw) => ({ seat: draw("A", "B", "C"), user: draw("ann", "bob") }),
  clear: () => undefined
}
const invariant = ({ owners, sold }: Seats): boolean => owners.size === sold

/** The linearizability model covers only `total`. The seats are checked by `invariant` instead. */
const COUNTER: Model<number> = {
  initial: 0,
  operations: {
    add: (total, amount) => ({ state: total + amount, output: total + amount }),
    [READ]: (total) => ({ state: total, output: total })
  },
  isRead: ({ name }) => name === READ
}

const findViolation = ({ history }: ServiceRun): string | undefined => {
  const operations = history.flatMap((operation) => {
    const { name, outcome } = operation
    if (name === "add") return [operation]
    if (name !== READ || outcome.kind !== "ok") return []
    const state = outcome.output as { total: number } | { cents: number }
    const output = "total" in state ? state.total : state.cents / 100
    return [{ ...operation, outcome: { ...outcome, output } }]
  })
  const result = checkLinearizability(operations, COUNTER)
  return result.kind === "not-linearizable" ? formatViolation(result.violation) : undefined
}

type RunOptions = Pick<SeedBatch, "faults"> & Partial<Pick<SeedBatch, "drop" | "trace">>

/** With faults, every third seed includes a rolling upgrade, and every ninth a large one. */
export const runReplicated = async (options: RunOptions, seed: number): Promise<ServiceRun> => {
  const { faults, drop } = options
  const upgrades = faults === "all" && seed % 3 === 0
  const run = await simulateService({
    seed,
    definition: upgrades ? (seed % 9 === 0 ? secondLarge : second).definition : first.definition,
    previous: upgrades ? first.definition : undefined,
    inputs,
    invariant,
    faults,
    drop,
    trace: options.trace ? (line) => void process.stderr.write(`${line}\n`) : undefined
  })
  return { ...run, failure: run.failure ?? findViolation(run) }
}

export const runReplicatedSeeds = async (seeds: SeedBatch): Promise<BatchResult> => {
  const failures: Array<string> = []
  const hashes: Array<string> = []
  const reached: Array<string> = []
  let [answered, steps, virtualMs] = [0, 0, 0]
  for (let seed = seeds.first; seed < seeds.first + seeds.count; seed++) {
    const run = await runReplicated(seeds, seed)
    answered += run.history.filter(({ outcome }) => outcome.kind === "ok").length
    steps += run.events
    virtualMs += run.virtualMs
    hashes.push(run.hash)
    reached.push(...run.reached)
    if (run.failure !== undefined) failures.push(await describeFailure(seeds, seed, run))
  }
  const sums = { answered, steps, virtualMs, hashes, reached, traffic: {} }
  return { failures, ...sums, recoveries: [], recorded: undefined }
}

/** Returns the violation, the faults that led to it, and the command that reproduces it. */
const describeFailure = async (
  seeds: SeedBatch,
  seed: number,
  failed: ServiceRun
): Promise<string> => {
  let [run, drop] = [failed, seeds.drop]
  for (let fault = seeds.shrink ? run.planned : 0; fault > 0; fault--) {
    const candidateDrop = new Set([...drop, fault])
    const smaller = await runReplicated({ ...seeds, drop: candidateDrop, trace: false }, seed)
    if (smaller.failure !== undefined) [run, drop] = [smaller, candidateDrop]
  }
  const command =
    `npm run sim -- --protocol ${REPLICATED} --seed ${seed} --runs 1 --faults ${seeds.faults}` +
    (drop.size > 0 ? ` --drop ${formatDropList(drop)}` : "")
  return `seed ${seed}: ${formatReport(run)}\nTo reproduce the run:\n  ${command}\n`
}
