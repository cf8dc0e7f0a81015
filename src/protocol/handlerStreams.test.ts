import { Effect, Stream } from "effect"
import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { STREAM_IDLE_MS_MAX, STREAM_WAIT_MS } from "../server/streamBuffer.ts"
import { ResponseBuilder } from "../wire/status.ts"
import { OpenStreams } from "./handlerStreams.ts"

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }))
afterEach(() => void vi.useRealTimers())

const makeStreamId = (number: number): Uint8Array => new Uint8Array(16).fill(number)
const encode = () => new Uint8Array(1)
const quiet = () => Effect.succeed(Stream.never)
const response = new ResponseBuilder()

it("OpenStreams closes an idle stream unless its client sends keep-alives", async () => {
  const streams = new OpenStreams()
  const read = (number: number) =>
    Effect.runPromise(
      streams.read({
        stream: makeStreamId(number),
        client: "a",
        quotaName: "a",
        received: 0,
        requestBytes: 0,
        start: quiet,
        encode,
        response
      })
    )
  const answers = [read(1), read(2)]
  expect(streams.count).toBe(2)
  vi.advanceTimersByTime(STREAM_WAIT_MS)
  expect(await Promise.all(answers)).toEqual(Array(2).fill({ items: [], ended: false }))
  // A client that is too busy to read sends keep-alives instead.
  vi.advanceTimersByTime(STREAM_IDLE_MS_MAX / 2)
  streams.keepAlive({ stream: makeStreamId(2), client: "a" })
  vi.advanceTimersByTime(STREAM_IDLE_MS_MAX / 2)
  expect(streams.count).toBe(1)
  vi.advanceTimersByTime(STREAM_IDLE_MS_MAX)
  expect(streams.count).toBe(0)
  // The expired stream's handler must not run again, even though it produced no items.
  const late = streams.read({
    stream: makeStreamId(1),
    client: "a",
    quotaName: "a",
    received: 0,
    requestBytes: 0,
    encode,
    response,
    start: undefined
  })
  expect(await Effect.runPromise(Effect.flip(late))).toMatchObject({ code: "unavailable" })
})

it("OpenStreams does not let another client read or close a stream whose ID it knows", async () => {
  const streams = new OpenStreams()
  const owner = {
    stream: makeStreamId(1),
    client: "a",
    quotaName: "a",
    received: 0,
    requestBytes: 0,
    encode,
    start: undefined,
    response
  }
  const start = () => Effect.succeed(Stream.concat(Stream.make({}), Stream.never))
  const batch = await Effect.runPromise(streams.read({ ...owner, start }))
  const other = { ...owner, client: "b" }
  const error = await Effect.runPromise(Effect.flip(streams.read(other)))
  expect(error.detail).toMatch(/^stream no longer exists/)
  streams.end(other)
  expect(await Effect.runPromise(streams.read(owner))).toEqual(batch)
  await Effect.runPromise(streams.stop)
})

it.each([1, 4])(
  "OpenStreams limits each client to half of the free capacity, at %i MiB per stream",
  async (weight) => {
    const requestBytes = weight * LIMITS.bodyBytesMax - 1
    const streams = new OpenStreams()
    const read = (number: number, quotaName: string) => {
      const stream = new Uint8Array(16)
      new DataView(stream.buffer).setUint32(0, number)
      const start = () => Effect.succeed(Stream.concat(Stream.make(stream), Stream.never))
      const request = {
        stream,
        client: "",
        quotaName,
        received: 0,
        start,
        encode,
        response,
        requestBytes
      }
      return Effect.runPromise(streams.read(request))
    }
    const half = LIMITS.streamsMax / 2 / weight
    for (let i = 0; i < half; i++) void read(i, "a")
    expect(await read(half, "a")).toBe("full")
    for (let i = half; i < 1.5 * half; i++) void read(i, "b")
    expect(await read(2 * half, "b")).toBe("full")
    expect(await read(2 * half, "c")).toMatchObject({ items: [expect.anything()] })
    await Effect.runPromise(streams.stop)
    expect(streams.count).toBe(0)
  }
)
