/** Tests which operations the leader proposes and which it rejects. */
import { expect, it } from "vitest"
import { CommandSchema } from "../../gen/quorate/v1/application_pb.ts"
import { concatBytes } from "../../src/base/bytes.ts"
import { getCodec } from "../../src/protocol/codec.ts"
import { makeSession } from "../../test/support/stepped/jsonProtocol.ts"
import { ELECTION_TIMEOUT_MS, PaxosGroup } from "../../test/support/stepped/paxosGroup.ts"
import { put } from "./kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "./kv/replicatedStore.ts"
import { store } from "./kv/store.ts"
import { makePaxosParts, Paxos } from "./protocol.ts"

const submit = ReplicatedStore.spec.methods.find(({ name }) => name === "submit")!
const encodePut = (value: string) => submit.input.encode(encodeCommand(put("large", value)))

it("the leader rejects an operation that is too large to propose, without delaying others", () => {
  const codes = new Set<string | undefined>()
  for (let length = 3_600; length <= 4_090; length += 10) {
    const group = new PaxosGroup(3)
    for (const id of group.ids)
      group.again(id, 1, { session: makeSession(7), body: encodePut("x".repeat(length)) })
    codes.add(group.replies[0]?.reply.code)
    const before = group.applied(1)
    group.put(1)
    expect(group.applied(1), `${length} characters`).toBeGreaterThan(before)
  }
  expect(codes).toEqual(new Set([undefined, "handler_failed"]))
})

it("the leader proposes no heartbeat while applied slots fill the window", () => {
  const { declarations, handlers } = makePaxosParts(store)
  const lanes = { ...declarations.lanes, slots: { ...declarations.lanes.slots, window: 4 } }
  // Timers fire before `onTurnEnd` compacts the log. Omitting the hook prolongs that moment.
  const { spec } = Paxos.protocol({ ...declarations, lanes, onTurnEnd: () => [] }, handlers)
  const group = new PaxosGroup(3, spec)
  group.later(ELECTION_TIMEOUT_MS)
  expect(group.applied(1)).toBe(4)
  expect(group.reports(1)).toEqual([])
})

it("a client cannot forge the clientKey and rejection fields of its command", () => {
  const group = new PaxosGroup(3)
  // Append fields 2 and 7, which exist in a command but not in an operation.
  const body = concatBytes(encodePut("a"), Uint8Array.of(0x12, 1, 9, 0x3a, 1, 99))
  for (const id of group.ids) group.again(id, 1, { body })
  const items = [...group.decidedSlots(1).values()].flat() as ReadonlyArray<{ command: Uint8Array }>
  const commands = items.map(({ command }) => getCodec(CommandSchema).decode(command))
  expect(commands).toMatchObject([{ clientKey: new Uint8Array(0), rejection: "" }])
})
