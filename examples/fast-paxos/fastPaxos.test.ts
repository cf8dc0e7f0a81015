import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Group } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { ModelChecker, Simulation, type Verdict } from "quorate/testing"
import { FastPaxosNode } from "./fastPaxos.ts"

/** Returns quorums for nodes 1 to `size`: any `fast` nodes, and a majority for classic rounds. */
const makeQuorums = (size: number, fast: number) => {
  const of = Array.from({ length: size }, (_, i) => i + 1)
  return { fast: { needed: fast, of }, classic: { needed: Math.floor(size / 2) + 1, of } }
}
const calls = { propose: [{ text: "a" }, { text: "b" }] }
const five = { nodes: 5, quorums: makeQuorums(5, 4), calls }

/** The safety property: all replies, across all calls, contain the same value. */
const singleValue = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict => {
  const texts = new Set(group.replies("propose").map(({ message }: any) => message.text))
  return texts.size < 2 ? { holds: true } : { holds: false, reason: `chosen: ${[...texts].join()}` }
}

it.effect("Fast Paxos chooses a single value under injected faults", () =>
  Simulation.check(FastPaxosNode, { ...five, runs: 15 }, (run) => [
    singleValue(run),
    run.replied("propose", 1)
  ])
)

/** Two proposals collide in the fast round. With timers disabled, recovery must resolve it. */
const collision = {
  nodes: 3,
  calls,
  recipients: (call: number) => (call === 0 ? [1] : [2, 3]),
  timers: 0
}

it.effect("Fast Paxos recovers from a collision and chooses one value in every interleaving", () =>
  Effect.gen(function* () {
    const options = { ...collision, quorums: makeQuorums(3, 3) }
    const answered = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict =>
      group.replies("propose").length === 3
        ? { holds: true }
        : { holds: false, reason: "no answer" }
    const result = yield* ModelChecker.check(FastPaxosNode, options, singleValue, answered)
    expect(result.isComplete).toBe(true)
  })
)

it.live("Fast Paxos fails to start if its quorums violate the Quorum Requirement", () =>
  Effect.gen(function* () {
    const folder = mkdtempSync(join(tmpdir(), "fast-paxos-"))
    yield* Effect.addFinalizer(() => Effect.sync(() => rmSync(folder, { recursive: true })))
    const nodes = Group.nodes([1, 2, 3, 4, 5].map((id) => `127.0.0.1:700${id}`))
    const quorums = makeQuorums(5, 3)
    const group = { group: "fast", faults: "crash", durable: true, quorums, nodes } as const
    NodeGroup.createDataDir(join(folder, "1"))
    const member = NodeGroup.layerMember(group, 1, { dataDir: join(folder, "1") })
    const node = Replica.layer(FastPaxosNode).pipe(Layer.provide(member))
    const { message } = yield* Effect.flip(Layer.build(node))
    expect(message).toMatch(/the "fast" quorum .* the "fast" quorum .* the "classic" quorum /)
  })
)

/** A buggy version that requires only pairwise intersection, which majorities satisfy. */
const { spec } = FastPaxosNode
const pairwise = { ...spec.stateful, intersecting: [["fast", "classic"]] as const }
const BuggyNode: typeof FastPaxosNode = { ...FastPaxosNode, spec: { ...spec, stateful: pairwise } }

it.effect("Fast Paxos chooses two values if a majority is accepted as a fast quorum", () =>
  Effect.gen(function* () {
    const found = yield* Effect.flip(
      ModelChecker.check(BuggyNode, { ...collision, quorums: makeQuorums(3, 2) }, singleValue)
    )
    expect(found.trace, found.message).toHaveLength(7)
    // Only about 1% of simulation runs expose the bug.
    const options = { ...five, quorums: makeQuorums(5, 3), faults: "none", runs: 2_000 } as const
    const { reason } = yield* Effect.flip(Simulation.check(BuggyNode, options, singleValue))
    expect(reason).toContain("agreement: ")
  })
)
