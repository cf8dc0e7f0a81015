import { describe, expect, it } from "vitest"
import { type Methods, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { findWrongAccount } from "../../../testing/invariants/checkAccounts.ts"
import { CALL_TIMEOUT_MS } from "../../../wire/messages/message.ts"
import type { ProtocolSpec } from "../types/protocol.ts"

const base: Methods = {
  book: ["multiparty", ({ forward }) => forward.hold({})],
  hold: ["phase", { agreed: ({ reply }) => reply({}) }, { replies: ["book"] }]
}
const methods: Methods = {
  ...base,
  refund: ["multiparty", ({ forward }) => forward.release({})],
  release: ["phase", { agreed: ({ reply }) => reply({}) }, { replies: ["refund"] }],
  cancel: ["multiparty", ({ forward }) => forward.consent({})],
  consent: ["phase", { agreed: { all: ({ reply }) => reply({}) } }, { replies: ["cancel"] }]
}
const newVersion = makeProtocol("trip", methods)
const oldVersion = makeProtocol("trip", base)
const withoutPhases = makeProtocol("trip", { ping: ["rpc", ({ reply }) => reply({})] })

describe.each(["crash", "byzantine"] as const)("a %s group with two versions", (model) => {
  const start = () => {
    const group = new SteppedGroup(newVersion, 4, model)
    const deploy = (protocol: ProtocolSpec) => {
      group.protocol = protocol
      group.restart(4)
      group.protocol = newVersion
      group.reconnect(4)
      group.later(200)
      expect(findWrongAccount(group.engines.get(4)!.state)).toBeUndefined()
    }
    const getGaps = () => group.ids.map((id) => group.engines.get(id)!.status.gaps)
    const getFaults = () => group.outputs.filter(({ output }) => /fault|halt/.test(output.kind))
    return { group, deploy, getGaps, getFaults }
  }

  it("reports a gap for a vote in an unknown phase, which delays no later call", () => {
    const { group, deploy, getGaps, getFaults } = start()
    deploy(oldVersion)
    group.callAll("refund", {})
    group.later(200)
    expect(group.answers()).toContain("4: unimplemented")
    expect(group.reports(4)).toEqual([expect.stringContaining("phase trip/release")])
    // The vote might have been sent before it was durable.
    expect(group.engines.get(4)!.status.getHeard(1).from).toBe(0)
    group.callAll("book", {}, { index: 2 })
    group.later(2 * CALL_TIMEOUT_MS)
    expect([group.ended(1), group.ended(4), getFaults()]).toEqual([[1, 2], [2], []])
    expect(group.sizes(1)["sent"]).toBe(0)
    deploy(newVersion)
    expect(getGaps()).toEqual([0, 0, 0, 1])
  })

  it.each([
    ["other phases", oldVersion],
    ["no phases", withoutPhases]
  ])("tells the peers that wait for its vote, if the node has %s", (_, version) => {
    const { group, deploy, getGaps } = start()
    deploy(version)
    group.callAll("cancel", {})
    group.later(2 * CALL_TIMEOUT_MS)
    expect(getGaps()).toEqual([1, 1, 1, 1])
  })

  it("answers every such vote with a notice, however many calls there are", () => {
    const { group, deploy } = start()
    deploy(oldVersion)
    for (let index = 1; index <= 4_200; index++) {
      for (const id of [1, 2, 3]) group.call(id, "refund", {}, { index, ackedBelow: index })
      if (index % 200 === 0) group.pass()
    }
    const { unknown_phase: votes, notice_dropped: dropped } = group.counts(4)
    expect([votes, dropped]).toEqual([3 * 4_200, undefined])
  })

  it("reports a gap if the peers end a call before the phase for which the node waits", () => {
    const { group, deploy, getGaps } = start()
    const hold = [
      "phase",
      { agreed: ({ forward }) => forward.release({}) }
    ] satisfies Methods[string]
    deploy(makeProtocol("trip", { ...methods, hold }))
    group.callAll("book", {})
    group.later(2 * CALL_TIMEOUT_MS)
    expect([group.ended(1), group.ended(4), getGaps()]).toEqual([[1], [], [0, 0, 0, 1]])
  })

  it("blames a member for a vote in a phase that its own hello lacks", () => {
    const { group, deploy, getGaps, getFaults } = start()
    deploy(oldVersion)
    group.input(4, { kind: "peerUp", peer: 1, storeId: "s1" })
    group.send(1, 4, "release", {})
    expect([getFaults().length, getGaps()[3]]).toEqual([1, 0])
  })

  it.each([false, true])("never repeats a vote after a rollback (compacted: %s)", (compacts) => {
    const { group, deploy, getGaps, getFaults } = start()
    group.isolate(4)
    group.call(4, "refund", {})
    if (compacts) group.compact(4)
    deploy(oldVersion)
    expect([getGaps()[3], group.sizes(1)["earlyVotes"], group.sizes(1)["instances"]]).toEqual([
      1, 0, 0
    ])
    group.callAll("book", {}, { index: 2 })
    group.later(200)
    expect(group.ended(4)).toEqual([1, 2])
    group.compact(4)
    deploy(newVersion)
    group.callAll("refund", {})
    group.later(200)
    expect(group.answers()).toContain("4: outcome_unknown")
    expect([group.sent(4).filter(({ phase }) => phase === "release"), getFaults()]).toEqual([
      [],
      []
    ])
  })

  it("tells a peer that lacks its vote in a call that it had finished before a rollback", () => {
    const { group, deploy, getGaps } = start()
    group.callAll("cancel", {})
    group.pass(({ from, to, phase }) => from !== 4 || to !== 1 || phase === undefined)
    expect([group.ended(1), group.ended(4)]).toEqual([[], [1]])
    deploy(withoutPhases)
    group.later(2 * CALL_TIMEOUT_MS)
    expect(getGaps()).toEqual([1, 0, 0, 0])
  })

  it("reports no gap after a rollback if all calls have finished", () => {
    const { group, deploy, getGaps } = start()
    group.callAll("refund", {})
    group.later(200)
    deploy(oldVersion)
    group.later(2 * CALL_TIMEOUT_MS)
    expect(getGaps()).toEqual([0, 0, 0, 0])
  })
})
