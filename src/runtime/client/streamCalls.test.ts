import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { Effect, Stream } from "effect"
import { expect, it } from "vitest"
import {
  ReadStreamRequestSchema,
  ReadStreamResponseSchema
} from "../../../gen/quorate/v1/stream_pb.ts"
import type { CallPort, FailedCall } from "../../../src/client/callTypes.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { readStreams } from "../../../src/runtime/client/streamCalls.ts"
import { encodeStatus } from "../../../src/wire/status.ts"

const WATCH = {
  name: "a.A/Watch",
  method: 7,
  call: "rpc",
  targets: [1],
  timeoutMs: 5_000,
  body: () => new Uint8Array(),
  decode: () => 1
} as const

/** Reads a stream from a fake node that responds with `answer`, and counts the items. */
const read = (answer: (request: Uint8Array) => { items?: Array<Uint8Array>; ended: boolean }) => {
  const port: Pick<CallPort, "start"> = {
    start: ({ body, decode, done }) => {
      const items = create(ReadStreamResponseSchema, answer(body(1)!))
      done({ ok: true, value: decode(toBinary(ReadStreamResponseSchema, items)) as never })
      return () => {}
    }
  }
  return Effect.runPromise(Stream.runCount(readStreams(port, WATCH)))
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

type Failure = Pick<FailedCall, "code" | "detail" | "status">

/** Reads from nodes of a Byzantine group that fail after the given number of successful reads. */
const getError = (failures: ReadonlyArray<Failure>, reads = 0) => {
  const start: CallPort["start"] = ({ targets, decode, done }) => {
    const node = targets[0]!
    const failure = failures[node - 1]!
    const outcomes = [{ ...failure, node, outcome: "failed", ran: "no" }] as const
    if (reads-- > 0) done({ ok: true, value: decode(new Uint8Array()) as never })
    else done({ ok: false, ...failure, needed: 1, received: 0, outcomes })
    return () => {}
  }
  const items = readStreams(
    { start, system: makeQuorumSystem([1, 2, 3, 4], "byzantine") },
    { ...WATCH, call: "quorum", targets: failures.map((_, i) => i + 1) }
  )
  return Effect.runPromise(Effect.flip(Stream.runDrain(items)))
}

it("readStreams reports an error's text only if a correct node must have sent it", async () => {
  const status = encodeStatus({ code: "not_found" })
  const failWith = (...details: ReadonlyArray<string>) =>
    getError(details.map((detail) => ({ code: "handler_failed", detail, status })))
  expect(await failWith("forged", "true", "true")).toMatchObject({
    code: "not_found",
    detail: "true"
  })
  const { code, detail } = await failWith("forged", "one", "two")
  expect([code, detail]).toEqual(["not_found", undefined])
})

it("readStreams reports that a stream may have taken effect once its handler has run", async () => {
  expect((await getError([{ code: "unavailable" }], 0)).tookEffect).toBe("no")
  expect((await getError([{ code: "unavailable" }], 1)).tookEffect).toBe("maybe")
})

it("readStreams continues across many membership changes in quick succession", async () => {
  let changes = 10
  const start: CallPort["start"] = ({ decode, done }) => {
    const last = create(ReadStreamResponseSchema, { items: [new Uint8Array()], ended: true })
    if (changes-- > 0)
      done({ ok: false, code: "epoch_ended", needed: 1, received: 0, outcomes: [] })
    else done({ ok: true, value: decode(toBinary(ReadStreamResponseSchema, last)) as never })
    return () => {}
  }
  expect(await Effect.runPromise(Stream.runCount(readStreams({ start }, WATCH)))).toBe(1)
})

it("readStreams reports the client's own explanation if it applies to every node", async () => {
  const closed = { code: "canceled", detail: "client is closed" } as const
  expect(await getError([closed, closed])).toMatchObject(closed)
  expect((await getError([closed, { ...closed, detail: "other" }])).detail).toBeUndefined()
})
