import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { CALL_TIMEOUT_MS } from "../../../wire/messages/message.ts"

const newVersion = makeProtocol("pay", {
  submit: ["multiparty", ({ message, forward }) => forward.vote(message)],
  vote: [
    "phase",
    {
      agreed: ({ votes, reply }) =>
        votes.value.cents === 2 ? { effect: () => reply({}) } : reply({})
    }
  ]
})
/** Like a Protobuf decoder, this one drops the fields that it does not know. */
const oldCodec = {
  ...jsonCodec,
  decode: (bytes: Uint8Array) => ({ cents: (jsonCodec.decode(bytes) as { cents: number }).cents })
}
const oldVersion = {
  ...newVersion,
  methods: newVersion.methods.map((method) => ({ ...method, input: oldCodec }))
}
const payment = { cents: 1, memo: "rent" }

describe.each(["crash", "byzantine"] as const)(
  "a node that lacks a field in a %s group",
  (model) => {
    const start = () => {
      const group = new SteppedGroup(newVersion, 4, model)
      group.protocol = oldVersion
      group.restart(4)
      group.reconnect(4)
      group.later(200)
      const getGaps = () => group.ids.map((id) => group.engines.get(id)!.status.gaps)
      return { group, getGaps }
    }

    it("reports a gap, as does an undecided peer that needs its vote", () => {
      const { group, getGaps } = start()
      group.callAll("submit", payment)
      group.pass(({ from, to }) => from !== 3 || to === 1)
      group.isolate(3)
      group.later(2 * CALL_TIMEOUT_MS)
      expect([group.ended(1), group.ended(2), group.ended(4)]).toEqual([[1], [], []])
      expect(getGaps()).toEqual([0, 1, 0, 1])
      expect(group.reports(4)).toEqual([expect.stringContaining("pay/vote")])
    })

    it("reports a gap for a call that it decides without the field", () => {
      const { group, getGaps } = start()
      group.callAll("submit", payment)
      group.later(2 * CALL_TIMEOUT_MS)
      expect([group.ended(4), getGaps()]).toEqual([[1], [0, 0, 0, 1]])
    })

    it.each([
      ["its own vote", [4]],
      ["its pending Effect", [1, 2, 3]]
    ])("reports a gap if %s had the field before a rollback", (_, callees) => {
      const group = new SteppedGroup(newVersion, 4, model)
      for (const id of callees) group.call(id, "submit", { ...payment, cents: 2 })
      group.later(200)
      group.protocol = oldVersion
      group.restart(4)
      expect(group.reports(4)).toEqual([expect.stringContaining("set a field of pay/vote")])
    })

    it("reports no gap while the field is unused, or only a faulty member can have set it", () => {
      const { group, getGaps } = start()
      group.call(1, "submit", model === "byzantine" ? payment : { cents: 1 })
      for (const id of [2, 3, 4]) group.call(id, "submit", { cents: 1 })
      group.later(2 * CALL_TIMEOUT_MS)
      expect([group.ended(4), getGaps()]).toEqual([[1], [0, 0, 0, 0]])
    })
  }
)
