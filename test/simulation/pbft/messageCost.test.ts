/** What a member's message can make a PBFT replica decode and keep. */
import { create, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { DeclinedSchema, NewViewMessageSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { makeSigningHost } from "../../support/harnesses/signingNode.ts"

/** Returns the replica's counters, and the number of messages that it has decoded in full. */
const receive = (phase: string, lane: string, round: number, body: Uint8Array) => {
  const { spec } = pbft(store)
  let decoded = 0
  const methods = spec.methods.map((method) => {
    const decode = (bytes: Uint8Array) => {
      const message = method.input.decode(bytes)
      if (bytes.length > 100_000 && method.name !== "newView") decoded++
      return message
    }
    return { ...method, input: { ...method.input, decode } }
  })
  const { host, engine } = makeSigningHost({ ...spec, methods })
  const method = getMethodId(`pbft.v1.Pbft/${phase}`)
  host.receive(4, {
    kind: "phase",
    sequence: 1,
    ackedBelow: 0,
    lane,
    index: 1,
    round,
    method,
    body
  })
  host.drain()
  return { counters: engine.status.counters, decoded }
}

it("a replica neither decodes nor keeps a vote that exceeds its phase's max_bytes", () => {
  const decline = (length: number) => {
    const message = create(DeclinedSchema, { slot: 1, digest: new Uint8Array(length) })
    return receive("Decline", "slots", 0, toBinary(DeclinedSchema, message))
  }
  expect(decline(32).counters["malformed"]).toBeUndefined()
  expect(decline(1_000_000)).toMatchObject({ counters: { malformed: 1 }, decoded: 0 })
})

it("a replica does not decode half a million empty messages inside a certificate", () => {
  const body = new Uint8Array(1_040_000).map((_, at) => (at % 2 === 0 ? 0x1a : 0))
  const viewChanges = { index: 1, method: getMethodId("pbft.v1.Pbft/ViewChange"), body }
  const message = create(NewViewMessageSchema, { view: 3, viewChanges })
  expect(receive("NewView", "views", 3, toBinary(NewViewMessageSchema, message)).decoded).toBe(0)
})
