/** The members of an epoch end it by deciding a stop sign. */
import { expect, it } from "vitest"
import { NO_BYTES } from "../../src/base/bytes.ts"
import { PaxosGroup } from "../../test/support/stepped/paxosGroup.ts"

const NEXT = Uint8Array.of(2)
const CHAIN = Uint8Array.of(3)
const authorize = (group: PaxosGroup, id: number): void =>
  group.input(id, { kind: "stopSign", next: NEXT, signatures: NO_BYTES })
const end = (group: PaxosGroup, id: number): void =>
  group.input(id, { kind: "epoch", status: { kind: "epoch", state: "over", chain: CHAIN } })
const getNext = (group: PaxosGroup, id: number) => group.engines.get(id)!.status.nextConfig
const getMachine = (group: PaxosGroup, id: number) =>
  [...group.engines.get(id)!.state.machines.values()][0]!
/** Returns a node's most recent reply. */
const lastAnswer = (group: PaxosGroup, id: number) =>
  group.replies.findLast(({ from }) => from === id)?.reply

it("all members stop at the stop sign, apply nothing after it, and have the same state", () => {
  const group = new PaxosGroup(3)
  group.put(3)
  authorize(group, 1)
  group.settle()
  expect(group.ids.map((id) => getNext(group, id))).toEqual([NEXT, NEXT, NEXT])
  // The third member has yet to obtain the certificate.
  for (const id of [1, 2]) end(group, id)
  const applied = group.applied(1)
  group.put(1)
  expect(group.ids.map((id) => group.applied(id))).toEqual([applied, applied, applied])
  expect(lastAnswer(group, 1)).toMatchObject({ code: "epoch_ended", body: CHAIN })
  expect(lastAnswer(group, 3)?.code).toBeUndefined()
  end(group, 3)
  group.settle()
  expect(lastAnswer(group, 3)).toMatchObject({ code: "epoch_ended", body: CHAIN })
  for (const id of group.ids) expect(group.engines.get(id)!.status.pendingCalls[0]!.count).toBe(0)
  const left = group.ids.map((id) => getMachine(group, id).snapshot())
  expect(left.map(({ index }) => index)).toEqual([applied, applied, applied])
  for (const { digest } of left) expect(digest).toEqual(left[0]!.digest)
})

it("a restarted member remembers that the epoch is over and which calls were executed", () => {
  const group = new PaxosGroup(3)
  group.put(3)
  for (const id of group.ids) authorize(group, id)
  group.settle()
  end(group, 2)
  group.boot(2)
  expect(getNext(group, 2)).toEqual(NEXT)
  group.again(2, 3)
  expect(lastAnswer(group, 2)?.code).toBeUndefined()
  group.again(2, 4)
  expect(lastAnswer(group, 2)?.code).toBe("epoch_ended")
})

it("a member that fetched the final snapshot does not reject a retry of an executed call", () => {
  const group = new PaxosGroup(3)
  group.isolate(3)
  group.put(3)
  for (const id of group.ids) authorize(group, id)
  group.settle()
  const last = getMachine(group, 1).snapshot()
  expect(getNext(group, 3)).toBeUndefined()
  const application = getMachine(group, 3)
  application.install(last.index, application.decoder.decode(last.bytes))
  group.settle()
  expect(getNext(group, 3)).toEqual(NEXT)
  end(group, 3)
  group.again(3, 3)
  expect(lastAnswer(group, 3)?.code).toBeUndefined()
})
