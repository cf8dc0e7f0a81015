import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Group } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { ModelChecker, Simulation, type Verdict } from "quorate/testing"
import { FastPaxosNode } from "./fastPaxos.ts"

/** The quorums of 1 to `size`: `fast` nodes choose a text in the fast round, a majority later. */
const makeQuorums = (size: number, fast: number) => {
  const of = Array.from({ length: size }, (_, i) => i + 1)
  return { fast: { needed: fast, of }, classic: { needed: Math.floor(size / 2) + 1, of } }
}
const calls = { propose: [{ text: "a" }, { text: "b" }] }
const five = { nodes: 5, quorums: makeQuorums(5, 4), calls }

/** Everybody gets one text, whatever they asked for. */
const oneText = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict => {
  const texts = new Set(group.replies("propose").map(({ message }: any) => message.text))
  return texts.size < 2 ? { holds: true } : { holds: false, reason: `chosen: ${[...texts].join()}` }
}

it.effect("one text is chosen, whatever fails", () =>
  Simulation.check(FastPaxosNode, { ...five, runs: 15 }, (run) => [
    oneText(run),
    run.replied("propose", 1)
  ])
)

/** Two clients reach different nodes first, and no timer helps. */
const collision = {
  nodes: 3,
  calls,
  recipients: (call: number) => (call === 0 ? [1] : [2, 3]),
  timers: 0
}

it.effect("after a collision the nodes choose one text, in every order", () =>
  Effect.gen(function* () {
    const options = { ...collision, quorums: makeQuorums(3, 3) }
    const answered = (group: Pick<ModelChecker.GroupState<any>, "replies">): Verdict =>
      group.replies("propose").length === 3
        ? { holds: true }
        : { holds: false, reason: "no answer" }
    const result = yield* ModelChecker.check(FastPaxosNode, options, oneText, answered)
    expect(result.isComplete).toBe(true)
  })
)

it.live("a node does not start if a majority is a fast quorum", () =>
  Effect.gen(function* () {
    const folder = mkdtempSync(join(tmpdir(), "fast-paxos-"))
    yield* Effect.addFinalizer(() => Effect.sync(() => rmSync(folder, { recursive: true })))
    const nodes = Group.nodes([1, 2, 3, 4, 5].map((id) => `127.0.0.1:700${id}`))
    const quorums = makeQuorums(5, 3)
    const group = { group: "fast", faults: "crash", durable: true, quorums, nodes } as const
    const member = NodeGroup.layerMember(group, 1, { dataDir: join(folder, "1"), init: true })
    const node = Replica.layer(FastPaxosNode).pipe(Layer.provide(member))
    const { message } = yield* Effect.flip(Layer.build(node))
    expect(message).toMatch(/the "fast" quorum .* the "fast" quorum .* the "classic" quorum /)
  })
)

/** The author has compared the quorums in pairs only, so majorities seem to be enough. */
const { spec } = FastPaxosNode
const inPairs = { ...spec.stateful, intersecting: [["fast", "classic"]] as const }
const BuggyNode: typeof FastPaxosNode = { ...FastPaxosNode, spec: { ...spec, stateful: inPairs } }

it.effect("two texts are chosen if a majority is a fast quorum", () =>
  Effect.gen(function* () {
    const found = yield* Effect.flip(
      ModelChecker.check(BuggyNode, { ...collision, quorums: makeQuorums(3, 2) }, oneText)
    )
    expect(found.trace, found.message).toHaveLength(7)
    // About one run in a hundred shows it.
    const drawn = { ...five, quorums: makeQuorums(5, 3), faults: "none", seed: 264 } as const
    const { reason } = yield* Effect.flip(Simulation.check(BuggyNode, drawn, oneText))
    expect(reason).toContain("agreement: ")
  })
)
