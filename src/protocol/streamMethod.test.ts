import { create, type DescMethod, toBinary } from "@bufbuild/protobuf"
import { ListValueSchema } from "@bufbuild/protobuf/wkt"
import { expect, it } from "vitest"
import { Kv } from "../../test/support/protocols/services.ts"
import { tryMeasure } from "../server/engine/types/protocol.ts"
import { getCodec } from "./codec.ts"
import { makeStreamMethod, STREAM_ID_BYTES } from "./streamMethod.ts"

it("a streaming call counts the decoded size of its request, as a unary call does", () => {
  const method: DescMethod = { ...Kv.descriptor.methods[0]!, input: ListValueSchema }
  const { input } = makeStreamMethod(method, () => {})
  const values = Array.from({ length: 1_000 }, () => ({}))
  const request = toBinary(ListValueSchema, create(ListValueSchema, { values }))
  const read = input.encode({ stream: new Uint8Array(STREAM_ID_BYTES), request })
  expect(tryMeasure(input, read)).toBeGreaterThan(tryMeasure(getCodec(ListValueSchema), request)!)
})
