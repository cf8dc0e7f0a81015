import { describe, expect, it } from "vitest"
import { Pbft } from "../../../gen/pbft/v1/pbft_pb.ts"
import { Bracha } from "../../../test/support/protocols/services.ts"
import { bracha } from "../../../test/support/stepped/jsonProtocol.ts"
import { listProofFields } from "../../protocol/findProofs.ts"
import { findConflict, listAddedPhases } from "../../wire/definitions.ts"
import { describeProtocols } from "./describeProtocols.ts"
import type { LaneSpec, MethodSpec, ProtocolSpec } from "./types/protocol.ts"

const change = (overrides: Partial<MethodSpec>): ProtocolSpec => ({
  ...bracha,
  methods: bracha.methods.map((it) => (it.name === "echo" ? { ...it, ...overrides } : it))
})
const add = (spec: ProtocolSpec, overrides: Partial<MethodSpec> = {}): ProtocolSpec => ({
  ...spec,
  methods: [...spec.methods, { ...spec.methods[1]!, fullName: "rb/added", ...overrides }]
})
const withLane = (slots: LaneSpec): ProtocolSpec => ({ ...bracha, stateful: { lanes: { slots } } })
const laned = withLane({ window: 8 })
const proofs = () => []
const each = () => []

/** Also checks that both members come to the same verdict. */
const compare = (before: ProtocolSpec, ...after: ReadonlyArray<ProtocolSpec>) => {
  const [one, other] = [describeProtocols([before]), describeProtocols(after)]
  const conflict = findConflict(["node 1", one], ["node 2", other])
  expect(findConflict(["node 2", other], ["node 1", one]) === undefined).toBe(!conflict)
  return conflict
}

describe("describeProtocols", () => {
  it("returns the text that the wire protocol specifies", () => {
    expect(describeProtocols([Bracha.spec]).split("\n")).toEqual([
      "rb.v1.ReliableBroadcast/Broadcast call=multiparty",
      "rb.v1.ReliableBroadcast/Echo call=phase",
      "rb.v1.ReliableBroadcast/Ready call=phase"
    ])
    expect(describeProtocols([laned])).toContain("rb:slots window=8 required=lanes")
  })

  it("refuses more methods than fit in a hello", () => {
    const methods = Array.from({ length: 4_000 }, (_, i) => ({
      ...bracha.methods[1]!,
      fullName: `rb/phase${i}`
    }))
    expect(() => describeProtocols([{ ...bracha, methods }])).toThrow("too many methods")
  })

  it("locates the proofs of a message by field number", () => {
    expect(listProofFields(Pbft.method.viewChange.input)).toEqual(["2", "3"])
  })
})

describe("two members", () => {
  it("may differ by services, methods, call phases, forwards and stated defaults", () => {
    expect([
      compare(bracha, bracha, Bracha.spec),
      compare(bracha, add(bracha, { signed: true })),
      compare(bracha, change({ forwards: [], handler: { rounds: 1, perNode: false, each } })),
      compare(laned, add(laned, { call: "quorum" }))
    ]).toEqual([undefined, undefined, undefined, undefined])
  })

  it.each<[Partial<MethodSpec>, string]>([
    [{ call: "multicast" }, "call=phase on node 1, but call=multicast on node 2"],
    [{ signed: true }, 'no "signed" on node 1, but signed=true on node 2'],
    [{ signed: true, isThreshold: true }, "signed=threshold"],
    [{ isLongPoll: true }, "stream=true"],
    [{ handler: { rounds: 2, each } }, "rounds=2"],
    [{ handler: { perNode: true, each } }, "perNode=true"],
    [{ handler: { sendBeforeSync: true, each } }, "sendBeforeSync=true"],
    [{ proofs, proofFields: "2" }, "proofs=2"]
  ])("may not differ in a method's option %j", (overrides, difference) => {
    expect(compare(bracha, change(overrides))).toMatch(new RegExp(`^rb/echo has .*${difference}`))
  })

  it("may not differ in the proofs that they verify", () => {
    const withFields = (proofFields: string) => change({ proofs, proofFields })
    expect(compare(withFields("2"), withFields("2,3"))).toContain("but proofs=2,3 on node 2")
    expect(compare(bracha, add(bracha, { call: "quorum", proofs }))).toBe(
      "node 2 has rb/added, but node 1 lacks it; all members must have a method that carries proofs"
    )
  })

  it("may not differ in a service with lanes", () => {
    expect(compare(laned, add(laned))).toBe(
      "node 2 has rb/added, but node 1 lacks it; " +
        "a service with lanes must be the same on all members"
    )
    expect(compare(bracha, laned)).toContain("node 2 has rb:slots")
    expect(compare(laned, withLane({ window: 9 }))).toContain("rb:slots has window=8 on node 1")
  })

  it("learn which phases only the other has", () => {
    const [before, after] = [describeProtocols([bracha]), describeProtocols([add(bracha)])]
    expect([listAddedPhases(before, after), listAddedPhases(after, before)]).toEqual([
      ["rb/added"],
      []
    ])
  })
})
