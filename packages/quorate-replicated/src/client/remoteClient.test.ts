import { describe, expect, it, onTestFinished, vi } from "vitest"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { OutcomeUnknownError, RejectedError } from "../errors.ts"
import type { Attempt, Reply } from "./channel.ts"
import { type ChannelPort, FEEDS_MAX, RemoteClient, SENDING_MAX } from "./remoteClient.ts"

const nextTurn = () => new Promise(setImmediate)
const BOOK = { name: "book", input: encodeState(null), isValidated: true, isQuery: false }
const failure = { message: "sold out", statusCode: 409 }
const EXECUTED: Reply = { kind: "executed", index: 90, result: encodeState("done") }
const EXPIRED: Reply = { kind: "expired", index: 70 }
const REJECTED: Reply = { kind: "rejected", index: 80, failure }
const UNAVAILABLE: Reply = { kind: "unavailable", index: 60, problem: "shutting down" }
const LOST = new Error("connection reset")

/** Creates a client whose attempts receive the given replies in order, and then never finish. */
const makeClient = (
  replies: Array<Reply | Error | Promise<Reply>>,
  overrides?: Partial<ChannelPort>
) => {
  const attempts: Array<Attempt> = []
  const channel: ChannelPort = {
    isConnected: true,
    locate: async () => ({ index: 5, position: "5@a" }),
    execute: async (attempt) => {
      attempts.push(attempt)
      const reply = replies.shift() ?? new Promise<never>(() => {})
      if (reply instanceof Error) throw reply
      return reply
    },
    openFeed: () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise(() => {}) }) }),
    close: async () => {},
    ...overrides
  }
  const client = new RemoteClient(channel, undefined)
  onTestFinished(() => client.close())
  return { client, attempts }
}

describe("a remote client's call", () => {
  it("keeps its ID, and stops advancing sinceIndex once an attempt is in doubt", async () => {
    const { client, attempts } = makeClient([EXPIRED, LOST, UNAVAILABLE, EXECUTED])
    expect(await client.call(BOOK)).toBe("done")
    expect(attempts.map(({ sinceIndex }) => sinceIndex)).toEqual([5, 70, 70, 70])
    expect(attempts.map(({ isRetry }) => isRetry)).toEqual([false, false, true, true])
    expect(new Set(attempts.map(({ id }) => id)).size).toBe(1)
  })

  it.each([
    ["a rejection", [UNAVAILABLE, REJECTED], RejectedError],
    ["a lost response and a rejection", [LOST, REJECTED], RejectedError],
    ["a lost response and an expired history", [LOST, EXPIRED], OutcomeUnknownError]
  ] as const)("reports the right class of error after %s", async (_, replies, type) => {
    await expect(makeClient([...replies]).client.call(BOOK)).rejects.toBeInstanceOf(type)
  })

  it("has an unknown outcome if the credential is refused after a lost response", async () => {
    const locate = vi
      .fn<ChannelPort["locate"]>()
      .mockRejectedValue(new RejectedError("revoked", 401))
    locate.mockResolvedValueOnce({ index: 5, position: "5@a" })
    const now = vi.spyOn(performance, "now")
    onTestFinished(() => now.mockRestore())
    const execute = async () => {
      now.mockReturnValue(performance.now() + 60_000)
      throw LOST
    }
    const { client } = makeClient([], { locate, execute })
    await expect(client.call(BOOK)).rejects.toBeInstanceOf(OutcomeUnknownError)
    await expect(client.call(BOOK)).rejects.toBeInstanceOf(RejectedError)
  })

  it("waits in order for a free slot, and is never sent if it is canceled meanwhile", async () => {
    const first = Promise.withResolvers<Reply>()
    const { client, attempts } = makeClient([first.promise])
    const canceled = new AbortController()
    const calls = Array.from({ length: SENDING_MAX + 3 }, (_, i) =>
      client
        .call({ ...BOOK, name: `${i}` }, i === SENDING_MAX ? canceled : {})
        .catch((error) => error)
    )
    await nextTurn()
    expect(attempts).toHaveLength(SENDING_MAX)
    canceled.abort()
    expect(await calls[SENDING_MAX]).toBe(canceled.signal.reason)
    first.resolve(EXECUTED)
    await nextTurn()
    expect(attempts.slice(SENDING_MAX).map(({ name }) => name)).toEqual([`${SENDING_MAX + 1}`])
    await client.close()
    expect(await calls.at(-1)).toBeInstanceOf(OutcomeUnknownError)
    await expect(client.call(BOOK)).rejects.toThrow(/client is closed/)
    const keyed = client.call(BOOK, { idempotencyKey: "a" })
    await expect(keyed).rejects.toBeInstanceOf(OutcomeUnknownError)
  })
})

describe("a remote client's feed", () => {
  it("is rejected beyond the limit, and ends when the client closes", async () => {
    const { client } = makeClient([])
    const open = Array.from({ length: FEEDS_MAX }, () => client.changes("0@").next())
    await expect(client.changes("0@").next()).rejects.toThrow(/too many open change feeds/)
    await client.close()
    for (const next of open) expect((await next).done).toBe(true)
  })
})
