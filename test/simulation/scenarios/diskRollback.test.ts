/** The leader's disk is restored from an older copy while all nodes are down. */
import { expect, it } from "vitest"
import { encodeCalls, type ReplicaDecorator, simulate } from "../../../src/testing/internal.ts"
import { PROTOCOLS } from "../../sim/protocols.ts"
import { skipOnReplay } from "../mutations.ts"

const { spec, model, nodes, calls, guarantees } = PROTOCOLS["paxos"]!

const run = (decorate: ReplicaDecorator = {}): { failure: string | undefined; trace: string } => {
  const lines: Array<string> = []
  const { failure } = simulate({
    spec,
    model,
    nodes,
    guarantees,
    decorate,
    choices: encodeCalls(spec, calls),
    seed: 1,
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 2,
    callsPerClient: 12,
    trace: (line) => void lines.push(line),
    scriptMs: 9_000,
    script: ({ world: { time }, nodes: all }) => {
      let older: (forGood: boolean) => void
      time.after(1_000, () => {
        older = all[0]!.copyDisk()
      })
      time.after(3_000, () => {
        for (const node of all) node.crash()
        older(false)
        for (const node of all) node.boot()
      })
      time.after(6_000, () => {
        all[0]!.restoreDisk()
        all[0]!.boot()
      })
    }
  })
  return { failure, trace: lines.join("\n") }
}

it("a node halts on a rolled-back disk, because its peers have seen later messages", () => {
  const { failure, trace } = run()
  expect(failure).toBeUndefined()
  expect(trace).toMatch(/1: halted/)
})

it("a disk rollback goes undetected if peers forget which messages they have received", () => {
  expect(run(skipOnReplay("heard")).trace).not.toMatch(/1: halted/)
})
