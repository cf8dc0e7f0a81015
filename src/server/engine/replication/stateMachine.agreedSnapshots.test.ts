/** Tests the snapshots of checkpoints, which all nodes take at the same index. */
import { expect, it } from "vitest"
import { makeLedger, put } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { addCheckpointPhases } from "../../../protocol/checkpointPhases.ts"
import type { Snapshot } from "../types/snapshot.ts"

const spec = addCheckpointPhases(
  makeLedger(
    ({ message: { value, checkpoint }, apply }) => apply({ value }, { checkpoint }),
    { reconfigurable: true },
    { onCheckpoint: () => [] }
  )
)

const listOffers = (nodes: SteppedGroup, id: number) =>
  nodes.outputs.flatMap(({ from, output }) => {
    if (from !== id || output.kind !== "offer") return []
    const { index, digest, length } = output.blob as Snapshot
    return { index, digest, length }
  })
const listAnnounced = (nodes: SteppedGroup, id: number) =>
  nodes.sent(id).flatMap(({ phase, message }) => (phase === "checkpoint" ? message : []))

it("every node takes the snapshot that a decision requests once that index is applied", () => {
  const nodes = new SteppedGroup(spec, 2, "crash")
  nodes.call(1, put(1, { slot: 2, value: "b", checkpoint: true }))
  nodes.call(1, put(2, { slot: 3, value: "c" }))
  nodes.settle()
  for (const id of nodes.ids) expect(listOffers(nodes, id)).toEqual([])
  nodes.call(1, put(3, { slot: 1, value: "a" }))
  nodes.settle()
  const offers = listOffers(nodes, 1)
  expect(offers).toMatchObject([{ index: 2 }])
  expect(offers[0]!.length).toBeGreaterThan(0)
  expect(listOffers(nodes, 2)).toEqual(offers)
  for (const id of nodes.ids) expect(listAnnounced(nodes, id)).toMatchObject(offers)
})

it("a node takes a requested snapshot even if it restarts before applying that index", () => {
  // The second restart replays a compacted WAL instead of the original one.
  for (const restarts of [1, 2]) {
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, put(1, { slot: 2, value: "b", checkpoint: true }))
    nodes.call(1, put(2, { slot: 3, value: "c" }))
    for (let i = 0; i < restarts; i++) {
      nodes.boot(1)
      nodes.compact(1)
    }
    // Slot 1 is decided only after the restarts, so slot 2 was still unapplied at each crash.
    nodes.call(1, put(3, { slot: 1, value: "a" }))
    expect(listOffers(nodes, 1), `${restarts} restarts`).toMatchObject([{ index: 2 }])
    nodes.boot(1)
    expect(listAnnounced(nodes, 1)).toMatchObject([{ index: 2 }])
    expect(nodes.engines.get(1)!.status.applied).toEqual({ slots: 3 })
  }
})

it("a restarted node offers its snapshot again, even if the next index was decided first", () => {
  const nodes = new SteppedGroup(spec, 1, "crash")
  nodes.call(1, put(1, { slot: 2, value: "b" }))
  nodes.call(1, put(2, { slot: 1, value: "a", checkpoint: true }))
  nodes.boot(1)
  expect(listOffers(nodes, 1)).toMatchObject([{ index: 1 }, { index: 1 }])
})

it.each([
  { isStable: false, isCompacted: false },
  { isStable: false, isCompacted: true },
  { isStable: true, isCompacted: false },
  { isStable: true, isCompacted: true }
])("a restarted node offers the same snapshot, although its state has advanced: %o", (setup) => {
  const nodes = new SteppedGroup(spec, 2, "crash")
  nodes.call(1, put(1, { slot: 1, value: "a", checkpoint: true }))
  if (setup.isStable) nodes.settle()
  nodes.call(1, put(2, { slot: 2, value: "b" }))
  if (setup.isCompacted) nodes.compact(1)
  const [offer] = listOffers(nodes, 1)
  nodes.boot(1)
  expect(listOffers(nodes, 1)).toEqual([offer, offer])
  expect(nodes.engines.get(1)!.status.applied).toEqual({ slots: 2 })
})

it("a node checkpoints the previous epoch's final state, but no later state", () => {
  const previous = new SteppedGroup(spec, 1, "crash")
  previous.call(1, put(1, { slot: 1, value: "a" }))
  const snapshot = previous.snapshot(1)
  const nodes = new SteppedGroup(spec, 2, "crash", {}, { start: false })
  const [protocol] = nodes.replay(1).state.machines.keys()
  nodes.input(1, { kind: "inherit", protocol: protocol!, snapshot, pieces: [snapshot.bytes] })
  nodes.input(1, { kind: "started", expiryWatermarkMs: 0 })
  nodes.call(1, put(2, { slot: 2, value: "b" }))
  nodes.compact(1)
  nodes.outputs.length = 0
  nodes.boot(1)
  expect(nodes.engines.get(1)!.status.applied).toEqual({ slots: 2 })
  expect(listOffers(nodes, 1)).toMatchObject([{ index: 1, digest: snapshot.digest }])
  expect(listAnnounced(nodes, 1)).toMatchObject([{ index: 1, digest: snapshot.digest }])
})
