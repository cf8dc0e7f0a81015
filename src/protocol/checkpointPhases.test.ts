/** One scripted test for each invariant of src/server/engine/replication/checkpoints.ts. */
import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../test/support/stepped/jsonProtocol.ts"
import { type InFlightMessage, SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import { transfer } from "../../test/support/stepped/transfer.ts"
import type { HandlerFunction, StatefulSpec } from "../server/engine/types/protocol.ts"
import { buildRestoreWal } from "../server/membership/recovery.ts"
import { addCheckpointPhases } from "./checkpointPhases.ts"

const LOG: StatefulSpec = {
  lanes: { log: { window: 8 }, side: { window: 8, manualWatermark: true } },
  stateMachine: {
    command: jsonCodec,
    initial: () => ({ sum: 0 }),
    apply: (state, { amount }) => void (state.sum += amount)
  }
}

/** Four nodes, on which the test decides each index. Every index is a checkpoint. */
const start = (run: HandlerFunction = () => [], hook: HandlerFunction = () => []) => {
  const settled: Array<[node: number, index: number, position: unknown]> = []
  const decide: HandlerFunction = ({ message: { index, amount, position, items }, apply }) =>
    apply(items ?? { amount }, { index, checkpoint: position })
  const onCheckpoint: HandlerFunction = (context) => {
    const { self, index, position, setLowWatermark } = context
    settled.push([self, index, position])
    return [setLowWatermark("side", index + 1), hook(context)]
  }
  const methods = {
    decide: ["multiparty", decide],
    run: ["multiparty", run],
    vote: ["phase", { lane: "log", index: ({ index }: { index: number }) => index, each: () => [] }]
  } as const
  const spec = addCheckpointPhases(makeProtocol("p", methods, { ...LOG, onCheckpoint }))
  const group = new SteppedGroup(spec, 4, "byzantine")
  const getMachine = (node: number) => [...group.engines.get(node)!.state.machines.values()][0]!
  return {
    group,
    settled,
    getMachine,
    getTaken: (node: number) => getMachine(node).checkpoints.taken.map(({ index }) => index),
    decide: (nodes: ReadonlyArray<number>, index: number, more: object = {}) => {
      const message = { index, amount: 1, position: { next: index + 1 }, ...more }
      for (const node of nodes) group.call(node, "decide", message, { index })
    }
  }
}

/** Delivers everything except the matching messages, which are lost. */
const passWithout = (group: SteppedGroup, isLost: (message: InFlightMessage) => boolean): void => {
  for (let hop = 0; hop < 3; hop++) {
    group.lose(isLost)
    group.pass((message) => !isLost(message))
  }
}
const getHalts = ({ outputs }: SteppedGroup) =>
  outputs.flatMap(({ from, output }) => (output.kind === "halt" ? `${from}: ${output.reason}` : []))

it.each([false, true])("1. a node relays its certificate (compacted: %s)", (compacts) => {
  const { group, decide, getMachine } = start()
  group.isolate(4)
  decide([1, 2, 3], 1)
  // Node 3 is Byzantine, and completes the quorum only on node 2.
  passWithout(group, ({ from, to, phase }) => to === 1 && from !== 1 && phase !== undefined)
  expect([1, 2].map((node) => getMachine(node).lane.lowWatermark)).toEqual([1, 2])
  if (compacts) group.compact(2)
  group.restart(2)
  group.link(2, 4)
  group.later(1_000)
  transfer(group, 4, [2])
  expect(getMachine(4).state).toEqual({ sum: 1 })
})

it.each([
  { signers: [1, 2], fetched: undefined },
  { signers: [1, 2, 3], fetched: 1 }
])("2. a node fetches only with the signatures of a quorum ($signers)", ({ signers, fetched }) => {
  const { group, decide, getMachine } = start()
  decide([1], 1)
  const { method, body } = group.logEntries(1).find((it) => it.kind === "phase")!
  const signatures = signers.map((author) => ({ author, signature: new Uint8Array(64) }))
  const lane = new TextEncoder().encode("checkpoints")
  const votes = { lane, index: 1, round: 1, method, body, votes: signatures }
  group.send(3, 4, "stable", { votes }, { lane: "checkpoints", round: 1 })
  group.later(1_000)
  expect(getMachine(4).lane.fetching?.index).toBe(fetched)
})

it.each(["never", "from its log", "after compaction"])(
  "3. a node keeps its stable snapshot and two later ones (restarted: %s)",
  (restarts) => {
    const { group, decide, getMachine, getTaken } = start()
    group.isolate(4)
    decide([1, 2, 3], 1)
    group.pass()
    // The highest index is decided first, so that replay must not run past the others.
    for (const index of [4, 3, 2]) decide([1, 2], index)
    group.pass()
    if (restarts === "after compaction") group.compact(2)
    if (restarts !== "never") group.restart(2)
    expect([getTaken(2), getMachine(2).lane.applied]).toEqual([[1, 2, 3], 3])
    group.reconnect(2)
    group.later(1_000)
    transfer(group, 4, [2])
    for (const index of [2, 3, 4]) decide([4], index)
    group.link(1, 4)
    group.later(1_000)
    expect([1, 2, 4].map(getTaken)).toEqual([[4], [4], [4]])
  }
)

describe("4. the digest and the position", () => {
  it("must both match, so that one member cannot choose the position", () => {
    const { group, decide, settled } = start()
    decide([1], 1, { position: { next: 99 } })
    decide([2, 3], 1)
    group.later(1_000)
    expect([settled, group.engines.get(4)!.status.awaitsTransfer]).toEqual([[], false])
  })

  it.each([
    ["digest", { amount: 2 }],
    ["position", { position: { next: 99 } }]
  ])("halt a node whose %s differs from that of a quorum", (part, more) => {
    const { group, decide } = start()
    decide([1, 2, 3], 1)
    decide([4], 1, more)
    group.pass()
    expect(getHalts(group)).toEqual([expect.stringMatching(`^4: .* diverged: its ${part} after`)])
  })
})

it.each([[[1]], [[1, 2]]])("5. an installation and its hook are one record (%j)", (indexes) => {
  const { group, decide, settled, getMachine, getTaken } = start()
  decide([1, 2, 3], 1)
  for (const index of indexes.slice(1)) decide([4], index)
  group.later(1_000)
  transfer(group, 4, [1])
  expect(settled.at(-1)).toEqual([4, 1, { next: 2 }])
  const log = group.logs.get(4)!
  const installed = log.findIndex(({ entries }) => entries.some((it) => it.kind === "installed"))
  group.restart(4, log.slice(0, installed + 1))
  expect([getTaken(4), getMachine(4).state]).toEqual([indexes, { sum: indexes.length }])
  expect(log[installed]!.entries).toContainEqual({ kind: "lowWatermark", lane: "side", index: 2 })
})

it("a lagging node that closes in from messages fetches nothing, until it is overdue", () => {
  const { group, decide, getMachine } = start()
  for (let index = 1; index <= 8; index++) {
    decide([1, 2, 3], index)
    group.pass()
  }
  const fetching = [1, 2, 3, 4, 5].map((index) => {
    decide([4], index)
    group.later(200)
    return getMachine(4).lane.fetching?.index
  })
  expect([fetching[1], fetching[4]]).toEqual([undefined, 8])
})

it("a diverged node halts although a later certificate always arrives first", () => {
  const { group, decide } = start()
  for (const index of [1, 2]) {
    decide([1, 2, 3], index)
    group.pass()
  }
  decide([4], 1, { amount: 2 })
  const halt = expect.stringMatching(/^4: .* diverged: .* after log\/1 /)
  expect(getHalts(group)).toEqual([halt])
  group.restart(4)
  group.reconnect(4)
  group.later(100)
  expect(getHalts(group)).toEqual([halt, halt])
})

describe("the hook of a node that has installed a snapshot", () => {
  const install = (hook: HandlerFunction) => {
    const { group, decide } = start(undefined, (context) =>
      context.self === 4 ? hook(context) : []
    )
    for (let index = 1; index <= 9; index++) {
      decide([1, 2, 3], index)
      group.pass()
    }
    group.later(1_000)
    transfer(group, 4, [1])
    return group
  }

  it("can vote in the new window", () => {
    const group = install(({ index, forward }) => forward.vote({ index: index + 1 }))
    expect([group.reports(4), getHalts(group)]).toEqual([[], []])
  })

  it.each<[string, HandlerFunction]>([
    ["throws", () => JSON.parse("{")],
    ["returns an invalid step", ({ forward }) => forward.vote({ index: 99 })]
  ])("halts the node if it %s", (_, hook) => {
    expect(getHalts(install(hook))).toEqual([expect.stringMatching(/^4: .*onCheckpoint failed/)])
  })
})

it("a protocol that is not reconfigurable refuses a restored state", () => {
  const { group } = start()
  const log = { service: group.protocol.name, lane: "log", index: 1_003 }
  group.restart(1, [...buildRestoreWal(log, [group.snapshot(1).bytes])])
  expect(getHalts(group)).toEqual([expect.stringMatching(/^1: cannot start from the restored/)])
})

it("one index holds any number of commands", () => {
  const item = { command: { amount: 1, padding: "x".repeat(300) } }
  const { group, getMachine } = start(({ apply }) =>
    apply(new Array(5_000).fill(item), { index: 1 })
  )
  group.call(1, "run", {})
  group.restart(1)
  expect(getMachine(1).state).toEqual({ sum: 5_000 })
})

describe("a protocol with onCheckpoint", () => {
  const wanted = { index: 1, digest: new Uint8Array(32), length: 1, from: 2 }

  it.each<[string, HandlerFunction]>([
    ["set the log's low watermark", ({ setLowWatermark }) => setLowWatermark("log", 1)],
    ["returned fetch", ({ fetch }) => fetch(wanted)],
    [
      "position that is too large",
      ({ apply }) => apply([], { index: 1, checkpoint: "x".repeat(4e3) })
    ]
  ])("has an invalid step if it has %s", (problem, run) => {
    const { group } = start(run)
    group.call(1, "run", {})
    expect(group.reports(1).join()).toContain(problem)
  })

  it.each<[string, StatefulSpec]>([
    ["no state machine", { lanes: LOG.lanes! }],
    ["remove or rename your own", { ...LOG, lanes: { checkpoints: { window: 8 } } }]
  ])("is refused with the error %j", (error, stateful) => {
    const spec = makeProtocol("p", {}, { ...stateful, onCheckpoint: () => [] })
    expect(() => addCheckpointPhases(spec)).toThrow(error)
  })
})
