import { expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../test/support/stepped/jsonProtocol.ts"
import { LIMITS } from "../base/limits.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { makeCore } from "./node.ts"

it("ReplicaCore schedules a wakeup for its earliest timer and ignores an early wakeup", () => {
  const fired: Array<string> = []
  const fire = (timer: string): [] => {
    fired.push(timer)
    return []
  }
  const asked: Array<number> = []
  let nowMs = 2_000
  const { core: node } = makeCore({
    self: 1,
    system: makeQuorumSystem([1], "crash"),
    protocols: [
      makeProtocol(
        "t",
        { ask: ["multiparty", ({ message, setTimer }) => setTimer(message.timer, message.ms)] },
        {
          timers: { a: () => fire("a"), b: () => fire("b") }
        }
      )
    ],
    limits: LIMITS,
    wal: undefined,
    isEffect: () => false,
    ports: {
      clock: { nowMs: () => nowMs },
      sendToPeer: () => {},
      sendToClient: () => {},
      run: () => {},
      interrupt: () => {},
      report: (_, detail) => fired.push(detail),
      halt: (reason) => fired.push(reason),
      wake: () => {},
      wakeAt: (atMs) => asked.push(atMs)
    }
  })
  node.boot()
  // A node without a WAL rejects sessions that were opened before it started, so use a later one.
  const session = makeRequest("t", "ask", {}).session.replace(/^.{6}/s, "\0\0\0\x02\0\0")
  nowMs = 2 ** 25
  const ask = (index: number, timer: string, ms: number): void => {
    node.handleClientMessage(1, makeRequest("t", "ask", { timer, ms }, { session, index }))
    node.drain()
  }
  ask(1, "a", 100)
  ask(2, "b", 40)
  // Postponing timer "b" leaves its first wakeup with nothing to do.
  ask(3, "b", 60)
  expect(asked.map((atMs) => atMs - nowMs)).toEqual([100, 40])
  nowMs += 40
  node.handleTimer()
  node.drain()
  expect(fired).toEqual([])
  expect(asked.at(-1)! - nowMs).toBe(20)
  nowMs += 60
  node.handleTimer()
  node.drain()
  expect(fired).toEqual(["b", "a"])
  expect(asked).toHaveLength(3)
})
