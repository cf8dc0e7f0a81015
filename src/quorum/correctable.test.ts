/** Tests correctable calls, whose result improves as scripted replies arrive. */
import { describe, expect, it } from "vitest"
import { RankSet } from "../base/rankSet.ts"
import { type Correctable, makeCorrectable } from "./correctable.ts"
import { all, first, fold, matching, type Policy, quorum } from "./Policy.ts"
import { makeQuorumSystem } from "./QuorumSystem.ts"

type Reply = readonly [from: number, reply: string, kind?: "tentative"]

const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")

/** Returns each update as a string of its level and result. `!` marks the final update. */
const listUpdates = <A>(
  policy: Policy<string, A>,
  replies: ReadonlyArray<Reply>
): Array<string> => {
  const shown: Array<string> = []
  const show = ({ result, level, isFinal }: Correctable<A>): void => {
    const text = Array.isArray(result) ? result.map((v) => v.message).join("") : String(result)
    shown.push(`${level} ${text}${isFinal ? "!" : ""}`)
  }
  const count = makeCorrectable(policy, show).start(system, RankSet.of(4, [0, 1, 2, 3]))
  for (const [from, reply, kind] of replies) {
    const done =
      kind === "tentative"
        ? count.addTentative!(from, reply, { index: 1, round: 0 })
        : count.add(from, reply)
    if (done === undefined) continue
    show(done.result)
    break
  }
  return shown
}

describe("a correctable call", () => {
  const same = matching((reply: string) => reply, { quorum: (it) => it.quorum })

  it("emits its policy's result over the replies received so far", () => {
    const replies: ReadonlyArray<Reply> = [
      [3, "c"],
      [1, "a"],
      [2, "b"]
    ]
    expect(listUpdates(quorum(), replies)).toEqual(["1 c", "2 ac", "3 abc!"])
    expect(listUpdates(first(), replies)).toEqual(["1 c!"])
    expect(listUpdates(all(), replies)).toEqual(["1 c", "2 ac", "3 abc"])
    const longest = fold(
      "",
      (text, reply: string) => text + reply,
      (_, count) => count === 2
    )
    expect(listUpdates(longest, replies)).toEqual(["1 c", "2 ca!"])
  })

  it("emits updates with increasing support, which may correct earlier updates", () => {
    const replies: ReadonlyArray<Reply> = [
      [1, "x"],
      [2, "y"],
      [3, "y"],
      [4, "y"]
    ]
    expect(listUpdates(same, replies)).toEqual(["1 x", "2 y", "3 y!"])
  })

  it("counts a node once, however often it replies", () => {
    const chatty = Array.from({ length: 10 }, (): Reply => [1, "x", "tentative"])
    expect(listUpdates(same, chatty)).toEqual(["1 x"])
    expect(listUpdates(quorum(), chatty)).toEqual(["1 x"])
  })

  it("improves with tentative replies but completes on them only if the policy allows it", () => {
    const replies = [1, 2, 3].map((node): Reply => [node, "x", "tentative"])
    expect(listUpdates(same, replies)).toEqual(["1 x", "2 x", "3 x"])
    const sooner = matching((reply: string) => reply, { tentative: true })
    expect(listUpdates(sooner, replies)).toEqual(["1 x", "2 x", "3 x!"])
    const corrected: ReadonlyArray<Reply> = [...replies, [1, "y"], [2, "y"], [3, "y"]]
    expect(listUpdates(same, corrected)).toEqual(["1 x", "2 x", "3 x", "3 y!"])
  })
})
