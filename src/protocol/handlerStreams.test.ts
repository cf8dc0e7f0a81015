import { Effect, Stream } from "effect"
import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { ANONYMOUS_CLIENTS } from "../base/clientNames.ts"
import { Memory } from "../base/memory.ts"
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
        account: "a",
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
    account: "a",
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
    account: "a",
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

it("OpenStreams charges a stream's request to its client until the stream ends", async () => {
  const memory = new Memory(2 ** 30)
  const streams = new OpenStreams({ memory })
  const name = { stream: new Uint8Array(16), client: "a" }
  const start = () => Effect.succeed(Stream.concat(Stream.make(name.stream), Stream.never))
  const read = { ...name, account: "a", received: 0, start, encode, response }
  await Effect.runPromise(streams.read({ ...read, requestBytes: 1_000_000 }))
  expect(memory.getHeld("a")).toBeGreaterThan(2_000_000)
  streams.end(name)
  expect(memory.usedBytes).toBe(0)
})

it("OpenStreams charges a standard client for the gateway's copies of its items", async () => {
  const memory = new Memory(2 ** 30)
  const streams = new OpenStreams({ memory })
  const start = () => Effect.succeed(Stream.concat(Stream.make({}), Stream.never))
  const encode = () => new Uint8Array(100_000)
  const read = { stream: makeStreamId(1), received: 0, requestBytes: 0, start, encode, response }
  await Effect.runPromise(streams.read({ ...read, client: ANONYMOUS_CLIENTS, account: "at a" }))
  expect(memory.getHeld("at a")).toBeGreaterThan(300_000)
  await Effect.runPromise(streams.stop)
})

it("OpenStreams buffers one item per stream once a client's streams fill their share", async () => {
  const memory = new Memory(2 ** 26)
  const streams = new OpenStreams({ memory })
  const start = () => Effect.succeed(Stream.forever(Stream.make({})))
  const encode = () => new Uint8Array(20_000)
  const read = { client: "a", account: "a", received: 0, requestBytes: 0, start, encode, response }
  for (let number = 0; number < 80; number++) {
    const batch = await Effect.runPromise(streams.read({ ...read, stream: makeStreamId(number) }))
    expect(batch).toMatchObject({ ended: false })
  }
  expect(memory.hasRoom("a", "waiting")).toBe(false)
  expect(memory.hasRoom("a", "new")).toBe(true)
  await Effect.runPromise(streams.stop)
  expect(memory.usedBytes).toBe(0)
})
