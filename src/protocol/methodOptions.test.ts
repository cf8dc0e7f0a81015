/** Tests the `on_cancel` option, which decides whether nodes abandon a canceled call. */

import { createFileRegistry } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { compileProtos } from "../../test/support/generateCode.ts"
import { bracha, makeRequest, makeSession } from "../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import { isAbandonment } from "../wire/messages/message.ts"
import { getMethods } from "./methodOptions.ts"

const abandoning: ProtocolSpec = {
  ...bracha,
  methods: bracha.methods.map((method) =>
    method.name === "broadcast" ? { ...method, abandon: true } : method
  )
}
const broadcast = (more = {}) => makeRequest("rb", "broadcast", { text: "a" }, more)
const open = (nodes: SteppedGroup, id: number) => nodes.engines.get(id)!.status.size()["instances"]
const cancel = { kind: "cancel", route: 1, session: makeSession(1), index: 1 } as const

describe("on_cancel", () => {
  it("CONTINUE: nodes finish a canceled call", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, broadcast())
    for (const id of nodes.ids) nodes.input(id, cancel)
    nodes.settle()
    expect(nodes.answers()).toEqual([])
    nodes.call(1, broadcast())
    expect(nodes.answers()).toEqual(['1: {"text":"a"}'])
  })

  it("ABANDON: nodes that receive the cancellation end the call and stop voting on it", () => {
    const nodes = new SteppedGroup(abandoning, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, broadcast())
    for (const id of [1, 2]) nodes.input(id, cancel)
    expect(nodes.logged(1)).toEqual(["phase", "voted", "final", "phase", "gaps"])
    nodes.settle()
    // Only two nodes remain in the call, which is not a quorum.
    expect([1, 2, 3, 4].map((id) => open(nodes, id))).toEqual([0, 0, 1, 1])
    const votes = nodes.logEntries(1).filter((it) => it.kind === "phase" && !isAbandonment(it))
    expect(votes).toHaveLength(1)
    expect(nodes.logged(1).filter((kind) => kind !== "phase")).toEqual(["voted", "final", "gaps"])
    expect(nodes.answers()).toEqual([])
    nodes.call(1, broadcast())
    expect(nodes.answers()).toEqual(["1: canceled"])
    nodes.boot(1)
    nodes.replies.length = 0
    nodes.call(1, broadcast())
    expect([nodes.answers(), open(nodes, 1)]).toEqual([["1: canceled"], 0])
  })

  it("ABANDON: nodes end a call at its deadline, which a retry can extend", () => {
    const nodes = new SteppedGroup(abandoning, 4, "byzantine")
    for (const id of [1, 2]) nodes.call(id, broadcast({ deadlineMs: 100 }))
    nodes.call(3, broadcast())
    nodes.atMs += 60
    nodes.call(2, broadcast({ deadlineMs: 100 }))
    nodes.atMs += 60
    for (const id of nodes.ids) nodes.input(id, { kind: "tick" })
    expect([1, 2, 3].map((id) => open(nodes, id))).toEqual([0, 1, 1])
    nodes.call(1, broadcast({ deadlineMs: 100 }))
    expect(nodes.answers()).toEqual(["1: deadline_exceeded"])
  })

  it("ABANDON: a completed call keeps its reply after a cancellation or its deadline", () => {
    const nodes = new SteppedGroup(abandoning, 1, "byzantine")
    nodes.call(1, broadcast({ deadlineMs: 10 }))
    nodes.input(1, cancel)
    nodes.atMs += 60
    nodes.input(1, { kind: "tick" })
    nodes.call(1, broadcast())
    expect(nodes.answers()).toEqual(['1: {"text":"a"}', '1: {"text":"a"}'])
  })
})

describe("getMethods with on_cancel", () => {
  const service = (kind: string) => {
    const text = `syntax = "proto3"; package p; import "quorate/v1/options.proto"; message M {}
      service S {
        rpc A(M) returns (M) {
          option (quorate.v1.call) = ${kind}; option (quorate.v1.on_cancel) = ABANDON;
        }
        rpc P(M) returns (M) { option (quorate.v1.call) = PHASE; }
      }`
    return createFileRegistry(compileProtos({ "p.proto": text })).getService("p.S")!
  }
  it("reads the option from the descriptor and rejects it on a non-multiparty method", () => {
    expect(getMethods(service("MULTIPARTY")).map(({ abandon }) => abandon)).toEqual([true, false])
    expect(() => getMethods(service("QUORUM"))).toThrow(
      "p.S.A sets on_cancel, which applies only to MULTIPARTY methods"
    )
  })
})
