/** The members of a closing epoch end it by deciding a stop sign. */
import { expect, it } from "vitest"
import { StateMachineRunner } from "../../src/server/engine/replication/stateMachine.ts"
import { PaxosGroup } from "../../test/support/stepped/paxosGroup.ts"

const NEXT = Uint8Array.of(2)
const close = (group: PaxosGroup, id: number): void =>
  group.input(id, { kind: "epoch", status: { kind: "epoch", state: "closing", next: NEXT } })
const isOver = (group: PaxosGroup, id: number): boolean => {
  const { status } = (group.engines.get(id)!.status.epoch ?? {}) as { status?: { state: string } }
  return status?.state === "over"
}
/** Returns a node's most recent reply. */
const lastAnswer = (group: PaxosGroup, id: number) =>
  group.replies.findLast(({ from }) => from === id)?.reply

it("all members stop at the stop sign, apply nothing after it, and have the same state", () => {
  const group = new PaxosGroup(3)
  group.put(3)
  close(group, 1)
  close(group, 2)
  group.settle()
  expect(group.ids.map((id) => isOver(group, id))).toEqual([true, true, false])
  // The third member has also applied the stop sign, but does not know the next epoch yet.
  const applied = group.applied(1)
  group.put(1)
  expect(group.ids.map((id) => group.applied(id))).toEqual([applied, applied, applied])
  expect(lastAnswer(group, 1)).toMatchObject({ code: "epoch_ended", body: NEXT })
  expect(lastAnswer(group, 3)?.code).toBeUndefined()
  close(group, 3)
  group.settle()
  expect(lastAnswer(group, 3)).toMatchObject({ code: "epoch_ended", body: NEXT })
  for (const id of group.ids) expect(group.engines.get(id)!.status.pendingCalls[0]!.count).toBe(0)
  const left = group.ids.map((id) => group.engines.get(id)!.stoppedMachines[0]!.snapshot())
  expect(left.map(({ index }) => index)).toEqual([applied, applied, applied])
  for (const { digest } of left) expect(digest).toEqual(left[0]!.digest)
})

it("a restarted member remembers that the epoch is over and which calls were executed", () => {
  const group = new PaxosGroup(3)
  group.put(3)
  for (const id of group.ids) close(group, id)
  group.settle()
  group.boot(2)
  expect(isOver(group, 2)).toBe(true)
  group.again(2, 3)
  expect(lastAnswer(group, 2)?.code).toBeUndefined()
  group.again(2, 4)
  expect(lastAnswer(group, 2)?.code).toBe("epoch_ended")
})

it("a member that fetched the final snapshot does not reject a retry of an executed call", () => {
  const group = new PaxosGroup(3)
  group.isolate(3)
  group.put(3)
  for (const id of group.ids) close(group, id)
  group.settle()
  const last = group.engines.get(1)!.stoppedMachines[0]!.snapshot()
  expect(isOver(group, 3)).toBe(false)
  const application = [...group.engines.get(3)!.state.machines.values()][0]!
  expect(application).toBeInstanceOf(StateMachineRunner)
  application.install(last.index, application.decoder.decode(last.bytes))
  group.settle()
  expect(isOver(group, 3)).toBe(true)
  group.again(3, 3)
  expect(lastAnswer(group, 3)?.code).toBeUndefined()
})
