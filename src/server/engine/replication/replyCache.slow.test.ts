/** A call executes once, even if it is decided at several indexes. */
import { describe, expect, it } from "vitest"
import {
  formatLedger,
  makeLedger,
  put,
  readable
} from "../../../../test/support/protocols/ledger.ts"
import { jsonCodec, makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { bytesEqual } from "../../../base/bytes.ts"
import { REPLY_CACHE_LIMITS } from "../../../base/limits.ts"
import {
  captureState,
  decodeState,
  encodeCaptured,
  encodeState
} from "../../../state/stateCodec.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import { ReplyCache } from "./replyCache.ts"

const callId = (index: number, client = 1, openedMs = 1_000) => ({
  session: makeSession(client, openedMs),
  index,
  method: "put"
})
const getSessions = (cache: ReplyCache): Map<string, { readonly above: Set<number> }> =>
  (cache.data as any).sessions
const makeReply = (text: string) => ({ body: jsonCodec.encode({ text }) })

describe("ReplyCache", () => {
  it("stores replies by session and index", () => {
    const cache = new ReplyCache()
    cache.add(callId(1), makeReply("a"))
    expect(cache.getReply(callId(1))).toEqual(makeReply("a"))
    expect([cache.getReply(callId(2)), cache.getReply(callId(1, 2))]).toEqual([
      undefined,
      undefined
    ])
  })

  it("stores failures and replies of every size across many sessions", () => {
    const cache = new ReplyCache()
    const answers = Array.from({ length: 300 }, (_, length) => ({
      body: new Uint8Array(length).fill(length),
      ...(length % 7 === 0 && { code: "handler_threw" as const })
    }))
    for (const [client, one] of answers.entries()) cache.add(callId(1, 1, client + 1), one)
    expect(answers.map((_, client) => cache.getReply(callId(1, 1, client + 1)))).toEqual(answers)
  })

  it("forgets calls below the client's window but never lets them run again", () => {
    const cache = new ReplyCache()
    cache.add(callId(3), makeReply("a"))
    cache.add(callId(REPLY_CACHE_LIMITS.callsMax + 2), makeReply("b"))
    expect(cache.getReply(callId(2))?.code).toBe("outcome_unknown")
    expect(cache.getReply(callId(4))).toBeUndefined()
    expect([...getSessions(cache).values()][0]!.above.size).toBe(1)
  })

  it("evicts a client's sessions if it crowds a Byzantine group, even with future dates", () => {
    const { sessionsMax } = REPLY_CACHE_LIMITS
    const cache = new ReplyCache()
    cache.add(callId(1, 2), makeReply("a"), true)
    for (let at = 1; at <= 2 * sessionsMax; at++)
      cache.add(callId(1, 1, 1e12 + at), undefined, true)
    const restored = new ReplyCache(decodeState(encodeState(cache.data)))
    for (const it of [cache, restored]) {
      it.add(callId(1, 3), makeReply("b"), true)
      expect([2, 3].map((client) => it.getReply(callId(1, client)))).toEqual(
        ["a", "b"].map(makeReply)
      )
      expect([it.canExecute(callId(1, 1, 1e12 + 1)), it.canExecute(callId(1, 4))]).toEqual([
        false,
        true
      ])
      expect(getSessions(it).size).toBe(sessionsMax)
    }
  })

  it("never lets a call run again after its session is evicted", () => {
    const cache = new ReplyCache()
    for (let at = 1; at <= REPLY_CACHE_LIMITS.sessionsMax + 1; at++)
      cache.add(callId(1, 1, at), undefined)
    expect(getSessions(cache).size).toBe(REPLY_CACHE_LIMITS.sessionsMax)
    expect(cache.getReply(callId(2, 1, 1))?.code).toBe("outcome_unknown")
    expect(cache.getReply(callId(2, 1, 2))).toBeUndefined()
    expect(cache.getReply(callId(1, 2, 1))?.code).toBe("outcome_unknown")
  })

  it("drops the oldest replies when it exceeds its byte limit", () => {
    const cache = new ReplyCache()
    const large = { body: new Uint8Array(REPLY_CACHE_LIMITS.replyBytesMax / 4) }
    for (let index = 1; index <= 5; index++) cache.add(callId(index), large)
    expect(cache.getReply(callId(2))?.detail).toMatch("its reply is no longer cached")
    expect(cache.getReply(callId(3))).toBe(large)
  })

  it("evolves identically after it is restored from a snapshot", () => {
    const cache = new ReplyCache()
    const add = (to: ReplyCache, from: number, end: number): void => {
      for (let at = from; at < end; at++)
        to.add(callId(1 + Math.floor(at / 50), 1 + (at % 50)), { body: new Uint8Array(at % 300) })
    }
    let at = 0
    for (const count of [77, 3_000, 9_000, 9_000]) {
      const others = [new ReplyCache(decodeState(encodeState(cache.data)))]
      const before = encodeState(cache.data)
      const last = callId(1 + Math.floor((at + count - 1) / 50), 1 + ((at + count - 1) % 50))
      for (const other of others) {
        add(other, at, at + count)
        expect(other.getReply(last)?.body).toHaveLength((at + count - 1) % 300)
      }
      expect(bytesEqual(encodeState(cache.data), before)).toBe(true)
      add(cache, at, at + count)
      at += count
      for (const { data } of others)
        expect(bytesEqual(encodeState(data), encodeState(cache.data))).toBe(true)
    }
  })

  it("re-encodes only the newest replies for each snapshot", () => {
    const cache = new ReplyCache()
    for (let index = 1; index <= 9_000; index++) cache.add(callId(index), makeReply("a"))
    const before = new Set(encodeCaptured(captureState(cache.data)))
    cache.add(callId(9_001), makeReply("b"))
    const after = [...encodeCaptured(captureState(cache.data))]
    const fresh = after.filter((piece) => !before.has(piece))
    expect(before.size).toBeGreaterThan(40)
    expect(fresh.reduce((sum, { length }) => sum + length, 0)).toBeLessThan(20_000)
  })
})

describe("state machine deduplication", () => {
  /**
   * Decides `values`. `answers` is one call index for all of the values, or one index per value.
   */
  const decide = ({ message, apply }: any) =>
    apply(
      message.values.map((value: string, at: number) => ({
        command: { value },
        call: {
          session: encodeLane(makeSession(9, message.sessions?.[at])),
          index: message.answers[at] ?? message.answers,
          method: "put"
        }
      })),
      { tentative: message.tentative }
    )
  const spec = makeLedger(decide, readable)
  const allOf = (nodes: SteppedGroup): string => {
    const [application] = nodes.engines.get(1)!.state.machines.values()
    return formatLedger((application as any).state)
  }

  it("executes a call once and returns its first result if it is decided at two indexes", () => {
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, put(1, { slot: 1, answers: 1, values: ["a"] }))
    nodes.call(1, put(2, { slot: 2, answers: 1, values: ["b"] }))
    expect(allOf(nodes)).toBe("a")
    // The client's request arrives only after both decisions.
    nodes.call(1, { ...put(1, {}), session: makeSession(9) })
    expect(nodes.answers().filter((text) => text.includes("before"))).toEqual(['1: {"before":""}'])
  })

  it("executes a duplicated call once, even across tentative execution and rollback", () => {
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, put(1, { slot: 1, answers: 1, values: ["a"], tentative: true }))
    nodes.call(1, put(2, { slot: 2, answers: 1, values: ["b"], tentative: true }))
    expect(allOf(nodes)).toBe("a")
    nodes.call(1, put(3, { slot: 1, round: 1, answers: 2, values: ["c"] }))
    nodes.call(1, put(4, { slot: 2, round: 1, answers: 1, values: ["b"] }))
    expect(allOf(nodes)).toBe("cb")
  })

  it("counts a duplicate as executed, because the work budget must cover its leader", () => {
    const nodes = new SteppedGroup(spec, 1, "crash")
    for (const slot of [1, 2]) nodes.call(1, put(slot, { slot, answers: 1, values: ["a"] }))
    expect([allOf(nodes), nodes.engines.get(1)!.status.executed.commands]).toEqual(["a", 2])
  })

  it("skips the same calls in tentative execution as in final execution", () => {
    const most = REPLY_CACHE_LIMITS.sessionsMax
    const full = {
      values: new Array(most).fill(""),
      answers: new Array(most).fill(1),
      sessions: Array.from({ length: most }, (_, at) => 1 + at)
    }
    const none = { values: [], answers: [] }
    const cases = [
      // The first call moves the window past the second call.
      [none, { values: ["a", "b"], answers: [2 * REPLY_CACHE_LIMITS.callsMax, 1] }],
      // The first call's new session evicts the second call's session.
      [full, { values: ["a", "b"], answers: [1, 2], sessions: [most + 1, 1] }]
    ]
    for (const [first, batch] of cases) {
      const [ahead, after] = [
        new SteppedGroup(spec, 1, "crash"),
        new SteppedGroup(spec, 1, "crash")
      ]
      for (const nodes of [ahead, after]) nodes.call(1, put(1, { slot: 1, ...first }))
      ahead.call(1, put(2, { slot: 2, ...batch, tentative: true }))
      for (const nodes of [ahead, after]) nodes.call(1, put(3, { slot: 2, round: 1, ...batch }))
      expect([allOf(ahead), allOf(after)]).toEqual(["a", "a"])
    }
  })

  it("remembers executed calls after a restart from a checkpoint", () => {
    const nodes = new SteppedGroup(spec, 1, "crash")
    nodes.call(1, put(1, { slot: 1, answers: 1, values: ["a"] }))
    nodes.logs.set(1, [nodes.engines.get(1)!.checkpoint()])
    nodes.boot(1)
    nodes.call(1, put(2, { slot: 2, answers: 1, values: ["b"] }))
    expect(allOf(nodes)).toBe("a")
  })
})
