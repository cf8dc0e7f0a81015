/** Mutation tests for Mysticeti's handling of equivocation and of state transfer. */
import { Effect } from "effect"
import { expect, it } from "vitest"
import { type SimulateOptions, simulate, toPrograms } from "#internal/testing"
import { add, counter } from "../../../examples/mysticeti/counter.ts"
import { getBlocks, getLeader } from "../../../examples/mysticeti/dag.ts"
import { equivocating } from "../../../examples/mysticeti/faulty.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

const node = mysticeti(counter)
/** Takes checkpoints often, and fetches a snapshot soon after it falls behind. */
const eager = mysticeti(counter, { depth: 4, interval: 8, timeoutMs: 50 })

const addAll = (calls: number, concurrency = calls) =>
  Effect.forEach(new Array<number>(calls).fill(1), add, { concurrency })

/** Expects `mutant`, but not the correct protocol, to decide one index in two ways. */
const compare = (
  original: typeof node.spec,
  mutant: typeof node.spec,
  options: Partial<SimulateOptions>,
  client = addAll(16)
) => {
  const [correct, buggy] = [original, mutant].map(
    (spec) =>
      simulate({
        ...{ spec, model: "byzantine", guarantees: { totality: false, quorums: false } },
        ...{ nodes: 4, seed: 1, faults: "none", crash: false, byzantine: 0 },
        ...{ choices: [], programs: toPrograms(node, [client]), limits: { bodyBytesMax: 16_384 } },
        sites: { names: ["here"], roundTripMs: [[40]] },
        ...options
      }).failure
  )
  expect(correct).toBeUndefined()
  expect(buggy).toMatch(/agreement: node \d decided log\/\d+ as/)
}

it("Mysticeti diverges if a vote counts for the first block seen from the leader", () => {
  const mutant = mutateHandlers(node.spec, ["propose"], (context, run) => {
    const { index, state, system, persist } = context
    const leader = getLeader(index - 1, system)
    const first = getBlocks(state.dag, index - 1).find(({ author }) => author === leader)
    const block = (stored: { supports: string }) =>
      persist.block({ ...stored, supports: stored.supports && first!.id })
    return run({ ...context, persist: { block } })
  })
  // Each block holds one request, so the blocks that node 4 leads are not empty.
  const limits = { bodyBytesMax: 1_024, logBytesMax: 1_048_576 }
  compare(node.spec, mutant, { seed: 2, byzantine: [4], attack: equivocating, limits })
})

it("Mysticeti diverges if a snapshot does not determine which blocks are already ordered", () => {
  const mutant = mutateHandlers(
    eager.spec,
    ["onSnapshotInstalled"],
    ({ state, ...context }, run) => {
      const fetching = { ...state.fetching, ordered: state.decided.ordered }
      return run({ ...context, state: { ...state, fetching } })
    }
  )
  const outage: Partial<SimulateOptions> = {
    seed: 3,
    // The peers discard the messages that node 4 misses.
    limits: { bodyBytesMax: 4_096, logBytesMax: 1_048_576, sentLogBytesMax: 8_192 },
    script: ({ world, nodes }) => {
      world.time.after(200, () => nodes[3]!.crash())
      world.time.after(3_000, () => nodes[3]!.boot())
    },
    scriptMs: 3_000
  }
  compare(eager.spec, mutant, outage, addAll(30, 6))
})
