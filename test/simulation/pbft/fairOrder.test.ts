/** The backups' timers and relays, now that small calls overtake others. */
import { StateMachine } from "quorate"
import { expect, it } from "vitest"
import { pbft } from "../../../apps/pbft/protocol.ts"
import type { State } from "../../../apps/pbft/state.ts"
import { store } from "../../../apps/pbft/store.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { encodeBundle } from "../../../src/protocol/stateMachine/bundles.ts"
import { makeRequest, makeSession } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const proof = {
  clientKey: new Uint8Array(32),
  nonce: new Uint8Array(16),
  signature: new Uint8Array(64)
}

const start = () => {
  const group = new SteppedGroup(pbft(store).spec, 4, "byzantine")
  const { name, methods } = group.protocol
  const { input } = methods.find((method) => method.name === "submit")!
  const indexes = new Map<number, number>()
  const sendToBackups = (client: number, bytes: number, operations = 1): void => {
    const value = { key: "k", value: "v".repeat(bytes) }
    const put = StateMachine.encodeCall(Store.method.put, value)
    if (operations > 1) put.content = encodeBundle(new Array(operations).fill(put.content))
    const index = (indexes.get(client) ?? 0) + 1
    indexes.set(client, index)
    const fields = { index, body: input.encode(put), proof, session: makeSession(client) }
    const request = makeRequest(name, "Submit", {}, fields)
    for (const node of [2, 3, 4])
      group.input(node, { kind: "request", route: client, client: `${client}`, request })
  }
  group.later(600)
  return { group, sendToBackups }
}

it("backups relay the calls that they wait for, even if later calls have overtaken them", () => {
  const { group, sendToBackups } = start()
  for (let i = 0; i < 200; i++) sendToBackups(1, 1_100)
  for (let step = 0; step < 20; step++) {
    group.later(50)
    for (let i = 0; i < 3; i++) sendToBackups(2, 5_000)
  }
  group.later(1_000)
  expect(group.ids.map((id) => group.state<State>(id).view)).toEqual([0, 0, 0, 0])
})

it("backups relay a small call at once, although a large one has paused their timers", () => {
  const { group, sendToBackups } = start()
  sendToBackups(1, 10)
  sendToBackups(2, 1_000_000)
  group.later(600)
  expect(group.clientReplies.filter(({ code }) => code === undefined)).not.toEqual([])
})

it("a bundle takes as much of its client's account as separate calls", () => {
  const { group, sendToBackups } = start()
  sendToBackups(1, 10, 20)
  for (let i = 0; i < 20; i++) sendToBackups(2, 10)
  const { memory } = group.engines.get(2)!.state
  expect(memory.getHeld("1") / memory.getHeld("2")).toBeCloseTo(1, 1)
})
