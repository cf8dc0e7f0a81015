/** Two leaders rely on promises from the same node, which restarts between them. */
import { expect, it } from "vitest"
import { CounterNode } from "../../../examples/counter/counter.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { withAmnesia } from "../../support/protocols/amnesia.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const { spec } = CounterNode

/** Returns the number of commands in slot 2 on each node that has decided it. */
const secondSlot = (spec: ProtocolSpec): ReadonlyArray<string> => {
  const group = new SteppedGroup(spec, 3, "crash")
  group.later(500)
  // Node 1 leads, with a no-op in slot 1. It is partitioned, and proposes a call for slot 2.
  group.isolate(1)
  group.call(1, "add", { amount: 1 })
  group.pass()
  // Node 3 promises node 2's ballot and restarts. Node 2 proposes a no-op for slot 2.
  group.later(800, ({ to, phase }) => to !== 3 || phase !== "accept")
  group.restart(3)
  // Node 1 still acts as the leader.
  group.link(1, 3)
  group.pass(({ to, phase }) => to !== 3 || phase !== "chosen")
  group.cut(1, 3)
  group.link(2, 3)
  group.pass()
  return group.ids.flatMap((id) =>
    group
      .decided(id)
      .flatMap(({ index, commands }) => (index === 2 ? [`${id}: ${commands.length}`] : []))
  )
}

it("a persisted promise prevents a stale leader from deciding a second value", () => {
  expect(secondSlot(spec)).toEqual(["2: 0", "3: 0"])
})

it("a promise that is lost in a restart lets two values be chosen", () => {
  // The node falls back to the ballot of the last proposal that it accepted.
  const broken = withAmnesia(spec, (state) => {
    state.promised = Math.max(0, ...Array.from(state.accepted.values(), (it: any) => it.ballot))
  })
  expect(secondSlot(broken)).toEqual(["1: 1", "2: 0", "3: 0"])
})
