import { describe, expect, it } from "vitest"
import { Bracha } from "../../../test/support/protocols/services.ts"
import { bracha } from "../../../test/support/stepped/jsonProtocol.ts"
import { toHex } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import { digestProtocols } from "./protocolsDigest.ts"
import type { MethodSpec, ProtocolSpec } from "./types/protocol.ts"

const digest = (...protocols: ReadonlyArray<ProtocolSpec>): string =>
  toHex(digestProtocols(protocols))
const change = (overrides: Partial<MethodSpec>): ProtocolSpec => ({
  ...bracha,
  methods: bracha.methods.map((method, i) => (i === 1 ? { ...method, ...overrides } : method))
})

describe("digestProtocols", () => {
  it("hashes the canonical text that the wire protocol specifies", () => {
    const text =
      '["quorate-protocols/1",["rb.v1.ReliableBroadcast",' +
      '[["rb.v1.ReliableBroadcast/Broadcast","multiparty",false,["echo"],1,false],' +
      '["rb.v1.ReliableBroadcast/Echo","phase",false,["ready"],1,false],' +
      '["rb.v1.ReliableBroadcast/Ready","phase",false,["ready"],1,false]],[]]]'
    expect(digest(Bracha.spec)).toBe(toHex(sha256(new TextEncoder().encode(text))))
  })

  it("ignores the order of protocols and methods but detects changed definitions", () => {
    const other: ProtocolSpec = { ...bracha, name: "other.v1.Other" }
    const laned: ProtocolSpec = { ...bracha, stateful: { lanes: { slots: { window: 8 } } } }
    const backwards: ProtocolSpec = { ...bracha, methods: [...bracha.methods].reverse() }
    expect(digest(bracha, other)).toBe(digest(other, bracha))
    expect(digest(backwards)).toBe(digest(bracha))
    const all = [
      digest(bracha),
      digest(bracha, other),
      digest(laned),
      digest({ ...bracha, stateful: { lanes: { slots: { window: 9 } } } }),
      digest(change({ signed: true })),
      digest(change({ handler: { perNode: true, each: () => [] } })),
      digest(change({ forwards: [] })),
      digest(change({ handler: { rounds: 2, each: () => [] } })),
      digest(change({ fullName: "rb.v1.ReliableBroadcast/Ecco" }))
    ]
    expect(new Set(all).size).toBe(all.length)
  })
})
