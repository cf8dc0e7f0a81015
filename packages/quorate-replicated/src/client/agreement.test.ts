import { describe, expect, it } from "vitest"
import { RankSet } from "../../../../src/base/rankSet.ts"
import { matching } from "../../../../src/quorum/Policy.ts"
import { makeQuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import { makeCancelable } from "../signals.ts"
import { mergeMatching } from "./agreement.ts"

const nextTurn = () => new Promise(setImmediate)
const system = makeQuorumSystem([1, 2, 3, 4], "byzantine", 1)
const everyone = new RankSet(4)
for (const rank of [0, 1, 2, 3]) everyone.add(rank)

const merge = (streams: ReadonlyArray<AsyncIterable<string>>, signal: AbortSignal) =>
  mergeMatching(
    new Map(streams.map((stream, i) => [i + 1, stream])),
    () => matching((text: string) => text).start(system, everyone),
    signal
  )

/** Sends each character of `text` as a message, after `delay` turns of the event loop. */
async function* send(text: string, delay = 0) {
  for (const message of text) {
    for (let turn = 0; turn < delay; turn++) await nextTurn()
    yield message
  }
}

describe("mergeMatching", () => {
  it.each(["xyz", "bc", "aabc", "acb", "abcd", ""])(
    "yields only the correct messages if the fastest replica sends %j",
    async (forged) => {
      const stop = new AbortController()
      async function* sendLast() {
        yield* send("abc", 3)
        await nextTurn()
        stop.abort()
      }
      const streams = [send(forged), send("abc", 1), sendLast(), send("a", 2)]
      let merged = ""
      for await (const message of makeCancelable(stop.signal, (it) => merge(streams, it)))
        merged += message
      expect(merged).toBe("abc")
    }
  )

  it("reads one message of a replica that floods it, and releases it on abort", async () => {
    let [sent, isReleased] = [0, false]
    async function* flood() {
      try {
        for (; ; sent++) yield "x"
      } finally {
        isReleased = true
      }
    }
    const stop = new AbortController()
    const next = merge([flood(), send("a"), send(""), send("")], stop.signal).next()
    await nextTurn()
    expect(sent).toBe(0)
    stop.abort()
    await expect(next).rejects.toBe(stop.signal.reason)
    await nextTurn()
    expect(isReleased).toBe(true)
  })
})
