import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { Effect, Stream } from "effect"
import { expect, it } from "vitest"
import {
  ReadStreamRequestSchema,
  ReadStreamResponseSchema
} from "../../../gen/quorate/v1/stream_pb.ts"
import type { CallPort } from "../../../src/client/callTypes.ts"
import { readStreams } from "../../../src/runtime/client/streamCalls.ts"

/** Reads a stream from a fake node that responds with `answer`, and counts the items. */
const read = (answer: (request: Uint8Array) => { items?: Array<Uint8Array>; ended: boolean }) => {
  const port: Pick<CallPort, "start"> = {
    start: ({ body, decode, done }) => {
      const items = create(ReadStreamResponseSchema, answer(body(1)!))
      done({ ok: true, value: decode(toBinary(ReadStreamResponseSchema, items)) as never })
      return () => {}
    }
  }
  const items = readStreams(port, {
    name: "a.A/Watch",
    method: 7,
    call: "rpc",
    targets: [1],
    timeoutMs: 5_000,
    body: () => new Uint8Array(),
    decode: () => 1
  })
  return Effect.runPromise(Stream.runCount(items))
}

it("readStreams includes the opening request only until the node has responded", async () => {
  const asked: Array<boolean> = []
  const answer = (request: Uint8Array) => {
    asked.push(fromBinary(ReadStreamRequestSchema, request).request !== undefined)
    return { ended: asked.length === 3 }
  }
  expect(await read(answer)).toBe(0)
  expect(asked).toEqual([true, false, false])
})

it("readStreams rejects a response with more items than a correct node sends", async () => {
  const many = (size: number) => () => ({ items: Array(size).fill(new Uint8Array()), ended: true })
  expect(await read(many(16_384))).toBe(16_384)
  await expect(read(many(20_000))).rejects.toThrow(
    "too many stream items in one response: 20000 (limit: 16385)"
  )
})
