import { describe, expect, it } from "vitest"
import { makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Target } from "../types/directive.ts"
import type { ProtocolSpec } from "../types/protocol.ts"

type Parts = ReadonlyArray<readonly [text: string, to: Target]>

/** Each call forwards its `parts` to index 1 of a lane, and `received` records their arrival. */
const start = (perNode: boolean) => {
  const received = new Set<string>()
  const record = ({ self, votes, wait }: any) => {
    for (const { message } of votes.all) received.add(`${self}: ${message.text}`)
    return wait
  }
  const protocol = makeProtocol(
    "parts",
    {
      deal: [
        "multiparty",
        ({ message, forward }) =>
          (message.parts as Parts).map(([text, to]) => forward.part({ text }, { to }))
      ],
      part: ["phase", { perNode, lane: "slots", index: () => 1, heard: { oneCorrect: record } }]
    },
    { lanes: { slots: { window: 1 } } }
  )
  const group = new SteppedGroup(protocol, 3, "crash")
  let index = 0
  const deal = (parts: Parts, node: NodeId = 1) =>
    group.call(node, "deal", { parts }, { index: ++index })
  const deliver = () => {
    group.later(1_000)
    return [...received].sort()
  }
  return { protocol, group, deal, deliver }
}

const makeParts = (text: string): Parts => [1, 2, 3].map((to) => [`${text}${to}`, to])

describe("a perNode phase", () => {
  it("delivers to each node only its own message", () => {
    const { group, deal, deliver } = start(true)
    deal(makeParts("a"))
    expect(deliver()).toEqual(["1: a1", "2: a2", "3: a3"])
    expect(group.reports(1)).toEqual([])
  })

  it("drops and reports a second value only for the recipients of the first", () => {
    const { group, deal, deliver } = start(true)
    deal([["a", 2]])
    deal([["a", 2]])
    expect(group.reports(1)).toEqual([])
    deal([["b", "all"]])
    expect(deliver()).toEqual(["1: b", "2: a", "3: b"])
    expect(group.reports(1)).toEqual([
      expect.stringMatching(
        /^other_value dropped a second value for node 2 in round 0 of parts\/part/
      )
    ])
  })

  it.each<[Target]>([[2], [[2, 3]], ["all"]])(
    "rejects a step with two values for one recipient (to: %j)",
    (to) => {
      const { group, deal, deliver } = start(true)
      deal([
        ["a", 2],
        ["b", to]
      ])
      expect(deliver()).toEqual([])
      expect(group.reports(1)[0]).toMatch(/forwarded two different values to part/)
    }
  )

  it.each(["WAL", "checkpoint"])("resends the logged parts after a restart from a %s", (from) => {
    const { group, deal, deliver } = start(true)
    group.isolate(1)
    deal(makeParts("a"))
    if (from === "checkpoint") group.compact(1)
    group.restart(1)
    group.reconnect(1)
    deal(makeParts("b"))
    expect(deliver()).toEqual(["1: a1", "2: a2", "3: a3"])
    expect(group.counts(1)).toMatchObject({ other_value: 3 })
    expect(group.reports(1)).toEqual([])
  })

  it("cannot be signed", () => {
    const { protocol } = start(true)
    const methods = protocol.methods.map((method) => ({ ...method, signed: true }))
    const signed: ProtocolSpec = { ...protocol, methods }
    expect(() => new SteppedGroup(signed, 3, "crash")).toThrow(/cannot be both signed and/)
  })
})

describe("a phase without perNode", () => {
  it("suggests perNode if a step has different values for different recipients", () => {
    const { group, deal, deliver } = start(false)
    deal(makeParts("a"))
    expect(deliver()).toEqual([])
    expect(group.reports(1)[0]).toMatch(/two different values .* "perNode: true"/)
  })

  it("drops a later value for another recipient, and suggests perNode", () => {
    const { group, deal, deliver } = start(false)
    deal([["a", 2]])
    deal([["b", 3]])
    expect(deliver()).toEqual(["2: a"])
    expect(group.reports(1)[0]).toMatch(/^other_value dropped a second value .* "perNode: true"/)
  })
})
