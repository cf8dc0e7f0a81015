/** Tests snapshots that all nodes take at the same index, so that they can agree on a digest. */
import { expect, it } from "vitest"
import { makeLedger, put } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("every node takes the snapshot that a decision requests once that index is applied", () => {
  const taken: Array<{ index: number; digest: Uint8Array }> = []
  const spec = makeLedger(
    ({ message, apply }) => apply({ value: message.value }, { snapshot: message.snapshot }),
    {},
    {
      onSnapshotTaken: ({ index, digest, length, wait }) => {
        expect(length).toBeGreaterThan(0)
        taken.push({ index, digest })
        return wait
      }
    }
  )
  const nodes = new SteppedGroup(spec, 2, "crash")
  nodes.call(1, put(1, { slot: 2, value: "b", snapshot: true }))
  nodes.call(1, put(2, { slot: 3, value: "c" }))
  nodes.settle()
  expect(taken).toEqual([])
  nodes.call(1, put(3, { slot: 1, value: "a" }))
  nodes.settle()
  expect(taken.map(({ index }) => index)).toEqual([2, 2])
  expect(taken[0]!.digest).toEqual(taken[1]!.digest)
  const offers = nodes.outputs.filter(({ output }) => output.kind === "offer")
  expect(offers.map(({ from }) => from)).toEqual([1, 2])
})

it("a node takes a requested snapshot even if it restarts before applying that index", () => {
  const taken: Array<number> = []
  const spec = makeLedger(
    ({ message, apply }) => apply({ value: message.value }, { snapshot: message.snapshot }),
    {},
    {
      onSnapshotTaken: ({ index, wait }) => {
        taken.push(index)
        return wait
      }
    }
  )
  // The second restart replays a checkpoint instead of the original WAL.
  for (const restarts of [1, 2]) {
    taken.length = 0
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, put(1, { slot: 2, value: "b", snapshot: true }))
    nodes.call(1, put(2, { slot: 3, value: "c" }))
    for (let i = 0; i < restarts; i++) {
      nodes.boot(1)
      nodes.logs.set(1, [nodes.engines.get(1)!.checkpoint()])
    }
    // Slot 1 is decided only after the restarts, so slot 2 was still unapplied at each crash.
    nodes.call(1, put(3, { slot: 1, value: "a" }))
    expect(taken, `${restarts} restarts`).toEqual([2])
    nodes.boot(1)
    expect(taken).toEqual([2])
    expect(nodes.engines.get(1)!.status.applied).toEqual({ slots: 3 })
  }
})

it("a restarted node offers its snapshot again, even if the next index was decided first", () => {
  const spec = makeLedger(({ message, apply }) =>
    apply({ value: message.value }, { snapshot: message.snapshot })
  )
  const nodes = new SteppedGroup(spec, 1, "crash")
  nodes.call(1, put(1, { slot: 2, value: "b" }))
  nodes.call(1, put(2, { slot: 1, value: "a", snapshot: true }))
  nodes.boot(1)
  const offers = nodes.outputs.flatMap(({ output }) => (output.kind === "offer" ? output.blob : []))
  expect(offers).toMatchObject([{ index: 1 }, { index: 1 }])
})
