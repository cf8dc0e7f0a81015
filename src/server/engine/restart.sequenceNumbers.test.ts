import { describe, expect, it } from "vitest"
import { makeProtocol, makeRequest } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"

describe("a sequence number that is reused after a crash", () => {
  it("delivers its new message to a peer that had received the lost message", () => {
    const received: Array<string> = []
    const phase = (name: string, sendBeforeSync: boolean) => ({
      lane: "slots",
      index: ({ slot }: { slot: number }) => slot,
      sendBeforeSync,
      each: ({ self, index }: any) => {
        if (self === 2) received.push(`${name} ${index}`)
        return []
      }
    })
    const protocol = makeProtocol(
      "p",
      {
        send: ["multiparty", ({ message, forward }) => forward[message.phase](message)],
        proposal: ["phase", phase("proposal", true)],
        vote: ["phase", phase("vote", false)]
      },
      { lanes: { slots: { window: 8 } } }
    )
    const nodes = new SteppedGroup(protocol, 2, "crash")
    const send = (phase: string, slot: number) =>
      nodes.call(1, makeRequest("p", "send", { phase, slot }, { index: slot }))
    send("vote", 1)
    nodes.settle()
    const persisted = nodes.logs.get(1)!.length
    send("proposal", 2)
    nodes.settle()

    // The proposal was sent before its record was persisted, and now the power fails.
    nodes.cut(1, 2)
    nodes.logs.get(1)!.length = persisted
    nodes.boot(1)
    send("vote", 3)
    nodes.link(1, 2)
    nodes.settle()
    expect(received).toEqual(["vote 1", "proposal 2", "vote 3"])
  })
})
