/** Tests counter fields in both codecs, and the check for 32-bit lane indexes. */
import { create, createFileRegistry, toBinary } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { compileProtos } from "../../test/support/generateCode.ts"
import type { LaneSpec } from "../server/engine/types/protocol.ts"
import { compileCodec, getCodec } from "./codec.ts"
import { compileProtocol } from "./compileProtocol.ts"

const PROTO = `
  syntax = "proto3";
  package t;
  import "google/protobuf/empty.proto";
  import "quorate/v1/options.proto";

  service Log {
    rpc Accept(Proposal) returns (google.protobuf.Empty) { option (quorate.v1.call) = PHASE; }
  }
  message Proposal {
    double slot = 1 [(quorate.v1.counter) = true];
    uint32 part = 2;
    uint64 sequence = 3;
    repeated Block chain = 4;
    oneof target { Block block = 5; }
  }
  message Block {
    fixed32 height = 1;
    Block parent = 2;
  }

  message Compiled {
    double slot = 1 [(quorate.v1.counter) = true];
    repeated double slots = 2 [(quorate.v1.counter) = true];
    oneof record { double applied = 3 [(quorate.v1.counter) = true]; }
    double time_ms = 4;
  }
  message WithMap { map<string, Compiled> by_name = 1; }
  message Mistyped { uint64 slot = 1 [(quorate.v1.counter) = true]; }`

const registry = createFileRegistry(compileProtos({ "t.proto": PROTO }))
const Compiled = registry.getMessage("t.Compiled")!
const WithMap = registry.getMessage("t.WithMap")!

describe("counter fields", () => {
  const places = [
    ["a singular field", Compiled, (slot: number) => ({ slot })],
    ["a list", Compiled, (slot: number) => ({ slots: [1, slot] })],
    ["a oneof", Compiled, (value: number) => ({ record: { case: "applied", value } })],
    ["a map value", WithMap, (slot: number) => ({ byName: { a: { slot } } })]
  ] as const

  it("are handled by compiled code, unless the message has a map", () => {
    const compiled = compileCodec(Compiled)!
    expect(compiled.decode(compiled.encode({ slot: 2 ** 32 })!)).toMatchObject({ slot: 2 ** 32 })
    expect(compileCodec(WithMap)).toBeUndefined()
  })

  it.each(places)("preserve integers up to 2^53 - 1 in %s", (_, schema, init) => {
    const { encode, decode } = getCodec(schema)
    for (const value of [0, 1, 2 ** 31 - 1, 2 ** 31, 2 ** 32, 2 ** 53 - 1])
      expect(decode(encode(init(value)))).toEqual(create(schema, init(value)))
  })

  it.each(places)("reject every other value in %s, in both directions", (_, schema, init) => {
    const { encode, decode } = getCodec(schema)
    const error = /invalid field t\.Compiled\.\w+: expected an integer in \[0, 2\^53\), got/
    for (const value of [2 ** 53, -1, -0, 1.5, Number.NaN, Number.POSITIVE_INFINITY]) {
      const bytes = toBinary(schema, create(schema, init(value)))
      expect(() => decode(bytes)).toThrow(error)
      expect(() => encode(init(value))).toThrow(error)
    }
  })

  it("do not restrict a double without the option", () => {
    const { encode, decode } = getCodec(WithMap)
    const fields = { byName: { a: { timeMs: -1.5 } } }
    expect(decode(encode(fields))).toMatchObject(fields)
  })

  it("must be doubles", () => {
    expect(() => getCodec(registry.getMessage("t.Mistyped")!)).toThrow(
      "invalid counter field t.Mistyped.slot: expected a double"
    )
  })
})

describe("a lane's index function", () => {
  type Index = (message: any) => number
  const compiling =
    (index: Index, slots: LaneSpec = { window: 8 }) =>
    () =>
      compileProtocol(
        registry.getService("t.Log")!,
        { accept: { lane: "slots", index, each: () => [] } },
        { lanes: { slots } }
      )

  it("is rejected with the field name and a fix if it reads a 32-bit field", () => {
    expect(compiling((m) => m.part)).toThrow(
      't.Log/Accept indexes lane "slots" by the 32-bit field t.Proposal.part, which would ' +
        'overflow; declare it as "double part = 2 [(quorate.v1.counter) = true];"'
    )
  })

  it.each<[string, Index]>([
    ["arithmetic", (m) => Math.floor(m.part / 100) + 1],
    ["a list", (m) => m.chain[0].height],
    ["a oneof and a recursive type", (m) => m.target.value.parent.height]
  ])("is rejected if it reads a 32-bit field through %s", (_, index) => {
    expect(compiling(index)).toThrow("32-bit field")
  })

  it.each<[string, Index]>([
    ["a counter", (m) => m.slot],
    ["a uint64", (m) => Number(m.sequence)],
    ["a counter combined with a 32-bit field", (m) => 4 * m.slot + m.part],
    ["a constant", () => 1]
  ])("is accepted if it is %s", (_, index) => {
    expect(compiling(index)).not.toThrow()
  })

  it("may have 32 bits only if the lane's window never moves", () => {
    const standing = { window: 8, rounds: "latest" } as const
    expect(compiling((m) => m.part, standing)).not.toThrow()
    expect(compiling((m) => m.part, { ...standing, manualWatermark: true })).toThrow("32-bit field")
  })
})
