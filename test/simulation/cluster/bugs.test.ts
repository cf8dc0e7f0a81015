/** Injects bugs into the production code, and checks that the cluster simulator finds them. */
import { assert, describe, it } from "vitest"
import type { Edits } from "../../bugs/bug.ts"
import { importWithEdits } from "../../bugs/inject.ts"
import type * as Seeds from "../../sim/cluster/seeds.ts"

interface Bug {
  readonly edits: Edits
  readonly violation: RegExp
  /** Where the search begins. If a change slows the search down, enter the seed that it reports. */
  readonly seed: number
}

/** About 20 times the number of runs that the rarest bug usually needs. */
const RUNS_MAX = 400
const MEMBER = "src/platform-node/cluster/ClusterMember.ts"

const BUGS = {
  "a node that sends its votes before they are durable": {
    edits: { "src/server/replicaCore.ts": [["return this.wal?.appended ?? 0", "return 0"]] },
    violation: /conflict|lost write|stale read|halted|liveness violation/,
    seed: 23
  },
  "a node that executes a decision before its own vote is durable": {
    edits: {
      "src/server/engine/replication/execution.ts": [
        ["if (state.hasWal) machine.guard(", "if (false) machine.guard("]
      ]
    },
    violation: /conflict|stale read/,
    seed: 41
  },
  "a node that stays a member after its start has failed": {
    edits: { [MEMBER]: [["!isJoining(this.identity) || needsNewIdentity(error)", "true"]] },
    violation: /liveness violation/,
    seed: 7
  },
  "a node that does not rejoin when its log is corrupt": {
    edits: { [MEMBER]: [["  isDataLossError(error) ||\n", ""]] },
    violation: /failed to start/,
    seed: 7
  },
  "a node that joins without replacing the member at its address": {
    edits: { "src/platform-node/cluster/changes.ts": [["address !== node.address", "true"]] },
    violation: /duplicate address/,
    seed: 2
  }
} satisfies Record<string, Bug>

/** Returns the report of the first run that the bug fails. */
const search = async ({ edits, violation, seed }: Bug, shrink = false): Promise<string> => {
  const module = new URL("../../sim/cluster/seeds.ts", import.meta.url)
  const { runClusterSeeds }: typeof Seeds = await importWithEdits(module, edits)
  const batch = { count: 1, faults: "all", drop: new Set<number>(), shrink, trace: false } as const
  for (let first = seed; first < seed + RUNS_MAX; first++) {
    const [report] = (await runClusterSeeds({ ...batch, first })).failures
    if (report !== undefined && violation.test(report)) return report
  }
  return assert.fail(`none of ${RUNS_MAX} runs reported ${violation}`)
}

describe("the simulation of a cluster", () => {
  it.for(Object.entries(BUGS))("finds %s", async ([, bug], { annotate }) => {
    await annotate(await search(bug))
  })

  it("drops the faults that a failing run does not need", async () => {
    const report = await search(BUGS["a node that does not rejoin when its log is corrupt"], true)
    assert.match(report, /--faults all --drop \d/)
  })
})
