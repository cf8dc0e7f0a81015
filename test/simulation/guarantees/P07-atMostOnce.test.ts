/** P7: A call takes effect at most once, despite duplicates, retries, restarts and evictions. */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../support/protocols/counter.ts"
import { bracha, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { type CallRef, SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const text = { text: "a" }
/** Identifies the first call of client `n`, whose session opened at `n` seconds. */
const firstCallOf = (n: number): CallRef => ({ client: n, openedMs: 1_000 * n })

/** Limits the session table to two entries. `tight` also sets the clock to 20 seconds. */
const TIGHT = { sessionsMax: 2 }
const tight = (limits = {}, protocol = bracha): SteppedGroup => {
  const group = new SteppedGroup(protocol, 4, "byzantine", { ...TIGHT, ...limits })
  group.atMs = 20_000
  return group
}
const everywhere = (group: SteppedGroup, ...clients: ReadonlyArray<number>): void => {
  for (const n of clients) {
    group.callAll("broadcast", text, firstCallOf(n))
    group.pass()
  }
}
/** Retries each client's first call at node 1, and returns the outcomes. */
const retry = (group: SteppedGroup, ...clients: ReadonlyArray<number>): ReadonlyArray<string> => {
  group.forgetAnswers()
  for (const n of clients) group.call(1, "broadcast", text, firstCallOf(n))
  return group.clientReplies.map(({ code }) => code ?? "answer")
}

describe("P7: session eviction", () => {
  it("evicts the oldest session and never executes its calls again", () => {
    const group = tight()
    everywhere(group, 2, 1, 3)
    expect(retry(group, 1)).toEqual(["session_expired"])
    expect(group.clientReplies[0]).toMatchObject({ expiryWatermarkMs: 1_000 })
    group.call(1, "broadcast", text, { ...firstCallOf(1), index: 2 })
    expect(group.clientReplies.at(-1)).toMatchObject({ code: "session_expired" })
    expect(retry(group, 2)).toEqual(["answer"])
    expect(group.sizes(1)["sessions"]).toBe(2)
  })

  it("evicts all sessions that opened at the same time together", () => {
    const group = tight({ sessionsMax: 3 })
    for (const [client, openedMs] of [
      [1, 1_000],
      [2, 1_000],
      [3, 1_001],
      [4, 4_000]
    ] as const)
      group.call(1, "broadcast", text, { client, openedMs })
    expect(group.counts(1)).toMatchObject({ session_evicted: 2 })
    expect(group.sizes(1)["sessions"]).toBe(2)
  })

  it("evicts the new session if it opened before all the others", () => {
    const group = tight()
    everywhere(group, 2, 3)
    expect(retry(group, 1, 2, 3)).toEqual(["session_expired", "answer", "answer"])
  })

  it("rejects a new session as overloaded if no session is sessionEvictAgeMs old", () => {
    const group = tight()
    everywhere(group, 11, 12)
    expect(retry(group, 13)).toEqual(["resource_exhausted"])
    expect(group.clientReplies[0]!.detail).toBe(
      "too many sessions (limit: 2), and none is old enough to evict"
    )
    group.atMs = 21_000
    expect(retry(group, 13, 11)).toEqual(["session_expired"])
  })

  it("fails the pending calls of the evicted session", () => {
    const group = tight()
    for (const n of [1, 2, 3]) group.call(1, "broadcast", text, firstCallOf(n))
    const failed = { from: 1, index: 1, code: "session_expired", expiryWatermarkMs: 1_000 }
    expect(group.clientReplies).toEqual([failed])
    expect(group.counts(1)).toMatchObject({ instance_evicted: 1 })
  })

  it("fails a running RPC with outcome_unknown, because it may have executed", () => {
    const asks = makeProtocol("e", { ask: ["rpc", () => ({ effect: () => [] })] })
    const group = tight({}, asks)
    for (const n of [1, 2, 3]) group.call(1, "ask", {}, firstCallOf(n))
    // After `session_expired`, the client would retry the call in a new session.
    expect(group.clientReplies).toMatchObject([{ code: "outcome_unknown" }])
    expect(group.sizes(1)).toMatchObject({ effects: 2 })
    group.call(1, "ask", {}, firstCallOf(1))
    expect(group.clientReplies.at(-1)).toMatchObject({ code: "session_expired" })
  })

  it("treats evicted calls as finished, so that authors delete their messages", () => {
    const group = tight()
    for (const id of [1, 2]) group.call(id, "broadcast", text, firstCallOf(1))
    group.pass()
    expect(group.sizes(2)["sent"]).toBe(1)
    for (const n of [2, 3]) group.callAll("broadcast", text, firstCallOf(n))
    group.pass()
    group.pass()
    for (const id of group.ids) expect(group.sizes(id)["sent"]).toBe(0)
  })

  it("frees the early votes for the evicted session", () => {
    const group = tight()
    group.send(2, 1, "echo", text, { ...firstCallOf(1), index: 5 })
    for (const n of [1, 2, 3]) group.call(1, "broadcast", text, firstCallOf(n))
    expect(group.sizes(1)["earlyVotes"]).toBe(0)
  })

  it("persists across a restart", () => {
    const group = tight()
    everywhere(group, 1, 2, 3)
    group.restart(1)
    expect(retry(group, 1, 2, 3)).toEqual(["session_expired", "answer", "answer"])
  })
})

describe("P7: duplicates, retries and restarts", () => {
  it("returns the same reply to every attempt at any node, even after restarts", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    everywhere(group, 1)
    for (const id of group.ids) group.restart(id)
    for (const id of group.ids) group.reconnect(id)
    everywhere(group, 1, 1)
    expect(new Set(group.answers().map((answer) => answer.slice(3)))).toEqual(
      new Set(['{"text":"a"}'])
    )
    for (const id of group.ids) expect(group.ended(id)).toEqual([1])
  })

  it("returns the original reply when a command is submitted again", () => {
    const group = new SteppedGroup(makeCounter(4), 3, "crash")
    const add = (): ReadonlyArray<string> => {
      group.forgetAnswers()
      group.callAll("add", { by: 5 })
      group.pass()
      return group.answers()
    }
    const first = add()
    expect(add().every((answer) => first.includes(answer))).toBe(true)
  })

  it("lets a late call finish after a restart", () => {
    const some = makeProtocol("rb", {
      broadcast: [
        "multiparty",
        ({ message, forward, reply }) =>
          message.at === "once" ? reply({ text: "r" }) : forward.echo(message)
      ],
      echo: [
        "phase",
        {
          agreed: ({ reply }) => reply({ text: "late" })
        }
      ]
    })
    const group = new SteppedGroup(some, 3, "crash", { windowCalls: 8 })
    const call = (index: number, at?: string) =>
      group.call(1, "broadcast", { ...text, ...(at && { at }) }, { index, ackedBelow: index })
    call(1)
    for (let index = 2; index <= 8; index++) call(index, "once")
    // Calls 9 and 10 never arrive, so calls 1, 9 and 10 are unfinished.
    call(11)
    group.restart(1)
    group.send(2, 1, "echo", text)
    expect(group.ended(1)).toEqual([1, 2, 3, 4, 5, 6, 7, 8])
  })
})
