/** A deposed Raft leader learns of a commit before it learns of the new term. */
import { expect, it } from "vitest"
import { RaftNode } from "../../../examples/raft/raft.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

it("a Raft leader steps down when a committed entry replaces one of its own", () => {
  const group = new SteppedGroup(RaftNode.spec, 3, "crash")
  const getLeaders = () => group.ids.filter((id) => group.engines.get(id)!.status.leader === id)
  // Node 1 leads term 1, but its entries reach no other node.
  group.later(500, ({ phase }) => phase !== "appendEntries")
  group.call(1, "add", { amount: 1 })
  expect(getLeaders()).toEqual([1])
  // Node 2 leads term 2. Node 1 receives only the commits that node 3 relays.
  group.cut(1, 2)
  for (const ms of [700, 100, 100]) group.later(ms, ({ from }) => from !== 1)
  expect(group.decided(1)).not.toEqual([])
  expect(getLeaders()).toEqual([2])
  expect(group.reports(1)).toEqual([])
})
