/**
 * Members record how many messages they have received from each other, which reveals a WAL that was
 * restored from an older copy.
 */
import { expect, it } from "vitest"
import { bracha, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

it("a checkpoint taken while disconnected does not make a current WAL appear rolled back", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  const say = (index: number) => {
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }, { index }))
    nodes.settle()
  }
  say(1)
  for (const id of [2, 3, 4]) nodes.cut(1, id)
  nodes.boot(1)
  nodes.logs.set(1, [nodes.engines.get(1)!.checkpoint()])
  for (const id of [2, 3, 4]) nodes.link(1, id)
  say(2)
  const heard = nodes.engines.get(2)!.status.getHeard(1).from
  expect(heard).toBe(2)
  nodes.boot(1)
  expect(nodes.engines.get(1)!.status.getHeard(2).by).toBeGreaterThanOrEqual(heard)
})

it("a crash during a checkpoint does not make a current WAL appear rolled back", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  nodes.cut(1, 2)
  nodes.call(1, "broadcast", { text: "a" })
  nodes.settle()
  nodes.link(1, 2)
  // The checkpoint never becomes durable, so the restart replays the records before it.
  nodes.engines.get(1)!.checkpoint()
  nodes.settle()
  const heard = nodes.engines.get(2)!.status.getHeard(1).from
  expect(heard).toBeGreaterThan(0)
  nodes.boot(1)
  expect(nodes.engines.get(1)!.status.getHeard(2).by).toBeGreaterThanOrEqual(heard)
})

it("a crash during a checkpoint does not lose the evidence of a peer's rollback", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  nodes.call(2, "broadcast", { text: "a" })
  nodes.settle()
  nodes.call(2, "broadcast", { text: "b" }, { index: 2 })
  nodes.settle()
  const heard = nodes.engines.get(1)!.status.getHeard(2).from
  nodes.engines.get(1)!.checkpoint()
  nodes.call(1, "broadcast", { text: "c" }, { index: 3 })
  nodes.settle()
  nodes.boot(1)
  expect(nodes.engines.get(1)!.status.getHeard(2).from).toBe(heard)
})

it("after a restart, a peer can have received only messages from before its link failed", () => {
  const nodes = new SteppedGroup(bracha, 4, "byzantine")
  nodes.call(1, "broadcast", { text: "a" })
  nodes.cut(1, 2)
  nodes.call(1, "broadcast", { text: "b" }, { index: 2 })
  nodes.settle()
  nodes.boot(1)
  expect(nodes.engines.get(1)!.status.getHeard(2).by).toBe(1)
})
