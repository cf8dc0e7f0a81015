import { create, toBinary } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { ProposalSchema } from "../../gen/paxos/v1/paxos_pb.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { CommandSchema, OperationSchema } from "../../gen/quorate/v1/application_pb.ts"
import { BatchSchema } from "../../gen/quorate/v1/batch_pb.ts"
import { bytesEqual } from "../base/bytes.ts"
import { Prng } from "../base/prng.ts"
import { getCodec } from "../protocol/codec.ts"
import { encodeCall } from "../protocol/StateMachine.ts"
import { encodeRecord } from "../server/wal/recordCodec.ts"
import { encodePhaseMessage } from "../wire/envelope.ts"
import { takeBatch } from "./Commands.ts"

const id = { session: new Uint8Array(22), index: 1, method: "submit" }
const caller = { clientKey: new Uint8Array(32).fill(3), isOperator: true }
const makeBatch = (contents: ReadonlyArray<Uint8Array>): Uint8Array => {
  const call = { ...id, ...caller }
  const calls = contents.map((content) => ({ call, message: { content } }))
  return takeBatch(calls, { bytes: 1e6, countMax: 99 }, 5).batch
}

describe("large values", () => {
  it.each([1, 32])("keeps %i values in one buffer from the batch to the WAL record", (count) => {
    const batch = makeBatch(Array.from({ length: count }, () => new Uint8Array(16_384).fill(7)))
    const body = getCodec(ProposalSchema).encode({ ballot: 1, slot: 1, batch })
    const position = { lane: "slots", index: 1, method: 1, round: 1 }
    const message = { kind: "phase", sequence: 1, ...position, ackedBelow: 0, body } as const
    const layers = [batch, body, encodePhaseMessage(message), encodeRecord({ entries: [message] })]
    expect(new Set(layers.map(({ buffer }) => buffer)).size).toBe(1)
  })

  it("encodes a batch of mixed sizes exactly as the Protobuf library does", () => {
    const random = new Prng(1)
    for (let run = 0; run < 40; run++) {
      const contents = Array.from({ length: random.below(5) }, () =>
        random.bytes(random.pick([0, 4_050, 16_300]) + random.below(100))
      )
      const entries = contents.map((content) => ({
        call: id,
        command: toBinary(CommandSchema, create(CommandSchema, { content, timeMs: 5, ...caller }))
      }))
      const expected = toBinary(BatchSchema, create(BatchSchema, { entries }))
      expect(bytesEqual(makeBatch(contents), expected)).toBe(true)
    }
  })

  it("keeps a request unchanged when its caller reuses the result of encodeCall", () => {
    const operation = encodeCall(Store.method.put, { value: "x".repeat(16_384) })
    const request = getCodec(OperationSchema).encode(operation)
    const before = request.slice()
    operation.content.fill(0)
    expect(bytesEqual(request, before)).toBe(true)
  })
})

it("counts the operations of a bundle toward a batch's limit", () => {
  const call = { ...id, ...caller }
  const count = (...sizes: ReadonlyArray<number>): number => {
    const calls = sizes.map((operations) => ({
      call,
      operations,
      message: { content: id.session }
    }))
    return takeBatch(calls, { bytes: 1e6, countMax: 10 }, 5).taken.length
  }
  expect([count(4, 5, 1, 1), count(4, 7, 1), count(64, 1)]).toEqual([3, 1, 1])
})
