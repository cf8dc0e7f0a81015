/** Samples at least every 151st crash point. `npm run tool -- crash-points` tests all of them. */
import { describe, expect, it } from "vitest"
import { recordMarks } from "../../../src/base/coverageMark.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import {
  crashAt,
  listCrashPoints,
  type SimulationRun,
  simulate
} from "../../../src/testing/internal.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { makeFaultFreeRun } from "../../sim/protocols.ts"
import { SCENARIOS } from "../../sim/scenarios.ts"
import { findSeed } from "../../support/seeds.ts"
import { skipOnReplay } from "../mutations.ts"

describe.each(Object.entries(SCENARIOS))("crash point scenario %s", (_, scenario) => {
  it("preserves all guarantees when a node crashes at a sampled point", () => {
    const options = scenario(2)
    const { nodes, durable = true, guarantees } = options
    const points = listCrashPoints(options)
    for (const what of ["step", "disk"] as const) {
      const dying = new Set(points.filter((p) => p.kind === what).map(({ node }) => node))
      expect(dying.size).toBe(what === "disk" && !durable ? 0 : nodes)
    }
    const stride = Math.min(151, Math.floor(points.length / 3))
    const tried = points.filter((_, i) => i % stride === 2)
    expect(tried.length).toBeGreaterThan(2)
    for (const point of tried) {
      // The node crashes again at its next event of the same kind.
      const run = crashAt(options, point, 1)
      expect(run.failure, JSON.stringify(point)).toBeUndefined()
      const calls = options.clients! * options.callsPerClient!
      if (guarantees.totality) expect(run.checkers.completedCalls).toBe(calls)
      // A node that crashes at the very end is still down when the run finishes.
      const died = run.nodes.filter((node) => node.boots > 1 || !node.alive)
      expect(
        died.map(({ node }) => node),
        JSON.stringify(point)
      ).toContain(point.node)
    }
  })
})

it("Paxos makes progress after a node crashes and loses a message it had already sent", () => {
  const options = makeFaultFreeRun("paxos", 1)
  const points = listCrashPoints(options).filter(({ kind }) => kind === "message")
  let forgot = 0
  for (const point of points) {
    const marks = recordMarks(() => {
      expect(crashAt(options, point).failure, JSON.stringify(point)).toBeUndefined()
    })
    forgot += marks.get("P5: a node requested messages that it may have lost") ?? 0
  }
  expect(forgot).toBeGreaterThan(0)
})

describe("crash point scenarios", () => {
  const marksOf = (name: string, seed = 1) => {
    let run: SimulationRun | undefined
    const marks = recordMarks(() => void (run = simulate(SCENARIOS[name]!(seed))))
    return { run: run!, marks }
  }
  it("exercise writing checkpoints and restarting from them", () => {
    for (const name of ["reliable-broadcast checkpoints", "paxos checkpoints"]) {
      const options = SCENARIOS[name]!(1)
      const { marks: all } = marksOf(name)
      expect(all.get("node: checkpoint"), name).toBeGreaterThan(2)
      expect(all.get("log: multipart checkpoint"), name).toBeGreaterThan(2)
      const last = listCrashPoints(options)
        .filter(({ kind }) => kind === "step")
        .at(-30)!
      const marks = recordMarks(() => void crashAt(options, last))
      expect(marks.get("event: restart after compaction"), name).toBe(1)
    }
  })

  it("exercise session eviction, leader changes, state transfer and waiting handlers", () => {
    expect(marksOf("evictions").run.checkers.sessions.evictions).toBeGreaterThan(3)
    const senders = (name: string, method: string, seed = 1): ReadonlyArray<NodeId> => {
      const { nodes, checkers } = marksOf(name, seed).run
      const sent = (node: NodeId) =>
        checkers.messages.getSent(node)?.some((message) => message.method === getMethodId(method))
      return nodes.map(({ node }) => node).filter(sent)
    }
    const prepared = senders("leader change", "counter.v1.Counter/Prepare")
    expect(prepared.filter((node) => node !== 1)).not.toEqual([])
    findSeed("a state transfer from both peers", 100, (seed) => {
      const { nodes } = marksOf("large state", seed).run
      const [one, two, three] = nodes.map((node) => node.running!.transfer.counters)
      return three!.chunks > 2 && one!.served > 3 && two!.served > 3
    })
    findSeed("three waiting handlers", 100, (seed) => {
      let waits = 0
      simulate({ ...SCENARIOS["waiting"]!(seed), decorate: { spec: counting(() => waits++) } })
      return waits > 2
    })
  })
})

const counting =
  (waits: () => void) =>
  (spec: ProtocolSpec): ProtocolSpec =>
    wrapHandlers(spec, (run) => (context) => {
      const step = run(context)
      if (step === context.wait) waits()
      return step
    })

it("crash point testing detects a node that does not replay its phase messages", () => {
  const options = { ...makeFaultFreeRun("reliable-broadcast", 1), decorate: skipOnReplay("phase") }
  const points = listCrashPoints(options).filter((_, i) => i % 4 === 0)
  const found = points.filter((point) => crashAt(options, point).failure)
  expect(found.length).toBeGreaterThan(2)
})

it("crash points and their runs are deterministic", () => {
  const options = makeFaultFreeRun("counter", 1)
  const points = listCrashPoints(options)
  expect(listCrashPoints(options)).toEqual(points)
  const point = points.at(-1)!
  expect(crashAt(options, point).hash).toBe(crashAt(options, point).hash)
})
