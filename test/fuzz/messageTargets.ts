/** Fuzzes the decoders of a protocol's own messages, with the types that expand the most. */
import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import { ListValueSchema } from "@bufbuild/protobuf/wkt"
import { RelayedSchema } from "../../gen/pbft/v1/pbft_pb.ts"
import { getCodec } from "../../src/protocol/codec.ts"
import { tryDecode, tryMeasure } from "../../src/server/engine/types/protocol.ts"
import type { Target } from "./fuzz.ts"

const makeTarget = <Schema extends DescMessage>(
  name: string,
  schema: Schema,
  messages: ReadonlyArray<MessageInitShape<Schema>>
): Target => {
  const codec = getCodec(schema)
  return {
    name,
    cost: 6,
    corpus: () => messages.map((message) => toBinary(schema, create(schema, message))),
    run: (bytes) => tryMeasure(codec, bytes) !== undefined && tryDecode(codec, bytes) !== undefined,
    retain: codec.decode,
    measure: codec.measure!
  }
}

const toStruct = (...keys: ReadonlyArray<string>) => {
  const fields = Object.fromEntries(keys.map((key) => [key, {}]))
  return { values: [{ kind: { case: "structValue", value: { fields } } as const }] }
}
const byte = Uint8Array.of(1)

export const MESSAGE_TARGETS: ReadonlyArray<Target> = [
  makeTarget("compiled message", RelayedSchema, [
    { requests: [{}] },
    { requests: [{ session: byte, body: byte, clientKey: byte, nonce: byte, signature: byte }] },
    { number: 1, requests: [{ index: 1, body: new Uint8Array(200) }] }
  ]),
  makeTarget("message with maps", ListValueSchema, [
    { values: [{}] },
    toStruct("key"),
    toStruct("7"),
    toStruct("1023", "2046", "k".repeat(300))
  ])
]
