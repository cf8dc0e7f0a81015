/**
 * A new Raft leader replicates an entry from an old term to a majority, and a later leader
 * overwrites that entry.
 * @source Ongaro and Ousterhout, In search of an understandable consensus algorithm, 2014, figure 8
 */
import { expect, it } from "vitest"
import { RaftNode } from "../../../examples/raft/raft.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { type InFlightMessage, SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const { spec } = RaftNode

const isEntry = ({ phase }: InFlightMessage): boolean => phase === "appendEntries"

/** Returns the number of commands in the second entry on each node that has committed it. */
const secondEntry = (spec: ProtocolSpec): ReadonlyArray<string> => {
  const group = new SteppedGroup(spec, 3, "crash")
  // Node 1 leads term 1, but its call reaches no other node. Node 2 then leads term 2.
  group.later(500, (one) => !isEntry(one))
  group.call(1, "add", { amount: 1 })
  group.later(700, (one) => !isEntry(one))
  // Node 1 leads term 3, and replicates its old entries to node 3.
  group.later(400, (one) => {
    if (!isEntry(one)) return true
    const { term, entry } = one.message as any
    return one.from === 1 && (term < 3 || (one.to === 3 && entry.index < 3))
  })
  // Node 2 leads term 4. Node 3 votes for it, because node 2's last entry has a later term.
  group.isolate(1)
  group.later(500)
  return group.ids.flatMap((id) =>
    group
      .decided(id)
      .flatMap(({ index, commands }) => (index === 2 ? [`${id}: ${commands.length}`] : []))
  )
}

it("a Raft leader does not commit an entry from an earlier term by counting replicas", () => {
  expect(secondEntry(spec)).toEqual(["2: 0", "3: 0"])
})

it("a Raft leader that counts replicas of an old entry commits conflicting entries", () => {
  const agreed = ({ index, state, lanes, forward }: any) => {
    const committed = []
    for (let at = lanes.log.applied + 1; at <= index; at++)
      committed.push(forward.committed(state.log.get(at)))
    return committed
  }
  const methods = spec.methods.map((method) =>
    method.name === "appended"
      ? { ...method, handler: { ...(method.handler as object), agreed } }
      : method
  )
  expect(secondEntry({ ...spec, methods })).toEqual(["1: 1", "2: 0", "3: 0"])
})
