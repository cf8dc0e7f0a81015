import { describe, expect, it } from "vitest"
import { makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../../../base/limits.ts"
import { Sessions } from "./sessions.ts"

const reply = { body: new Uint8Array(10) }

describe("Sessions without an engine", () => {
  it("refunds an acknowledged reply and keeps its call finished", () => {
    const sessions = new Sessions(LIMITS, 3)
    const session = sessions.open(makeSession(1))!
    session.finish(1, reply)
    expect([session.replies.get(1), sessions.memory.usedBytes]).toEqual([reply, 266])
    session.acknowledge(2)
    expect([session.replies.get(1), sessions.memory.usedBytes]).toEqual([undefined, 0])
    expect(session.isFinished(1)).toBe(true)
  })

  it("keeps an acknowledged call open until it finishes", () => {
    const session = new Sessions(LIMITS, 3).open(makeSession(1))!
    const instance = session.instance(1)
    session.acknowledge(2)
    expect([session.isFinished(1), instance.ended]).toEqual([false, false])
    session.finish(1, reply)
    expect([session.isFinished(1), instance.ended]).toEqual([true, true])
  })

  it("never reopens an evicted session", () => {
    const sessions = new Sessions(LIMITS, 3)
    const [older, newer] = [makeSession(1, 1_000), makeSession(2, 1_001)]
    for (const key of [older, newer]) sessions.open(key)
    expect(sessions.raiseWatermark(1_000).map(({ key }) => key)).toEqual([older])
    expect(sessions.open(older)).toBeUndefined()
    expect(sessions.open(newer)).toBeDefined()
  })
})
