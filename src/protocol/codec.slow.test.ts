/** Compares the compiled codecs with `@bufbuild/protobuf` on random messages and random bytes. */
import { spawnSync } from "node:child_process"
import {
  create,
  type DescField,
  type DescMessage,
  fromBinary,
  ScalarType,
  toBinary
} from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { file_hetpaxosref_messages } from "../../gen/hetpaxosref/messages_pb.ts"
import { file_paxos_v1_paxos, ProposalSchema } from "../../gen/paxos/v1/paxos_pb.ts"
import { file_paxos_v1_store } from "../../gen/paxos/v1/store_pb.ts"
import { file_pbft_v1_normal } from "../../gen/pbft/v1/normal_pb.ts"
import { file_pbft_v1_pbft } from "../../gen/pbft/v1/pbft_pb.ts"
import { file_quorate_v1_application } from "../../gen/quorate/v1/application_pb.ts"
import { file_quorate_v1_proof } from "../../gen/quorate/v1/proof_pb.ts"
import { Prng } from "../base/prng.ts"
import { compileCodec, getCodec } from "./codec.ts"
import { isCounter, makeCounterCheck } from "./counters.ts"

const schemas = [
  file_hetpaxosref_messages,
  file_paxos_v1_paxos,
  file_paxos_v1_store,
  file_pbft_v1_normal,
  file_pbft_v1_pbft,
  file_quorate_v1_application,
  file_quorate_v1_proof
].flatMap(({ messages }) => messages)

const NUMBERS = [0, 1, 127, 128, 300, 2 ** 31 - 1, 2 ** 32 - 1]
const TEXTS = ["", "a", "é", "a long text ".repeat(20), "\ud800"]

const scalar = (type: ScalarType, random: Prng): unknown => {
  const number = random.pick(NUMBERS)
  switch (type) {
    case ScalarType.STRING:
      return random.pick(TEXTS)
    case ScalarType.BYTES:
      return new Uint8Array(random.pick([0, 1, 200])).fill(number)
    case ScalarType.BOOL:
      return random.chance(500)
    case ScalarType.DOUBLE:
      return random.pick([0, -0, 1.5, Number.NaN, 1e300])
    case ScalarType.UINT64:
    case ScalarType.FIXED64:
      return random.pick([0n, 5n, 2n ** 53n - 1n, 2n ** 53n, 2n ** 64n - 1n])
    case ScalarType.INT64:
      return random.pick([0n, -1n, 2n ** 62n])
    case ScalarType.INT32:
    case ScalarType.SINT32:
      return random.pick([0, 7, -7, 2 ** 31 - 1, -(2 ** 31)])
    default:
      return number
  }
}

const generateFieldValue = (field: DescField, random: Prng): unknown => {
  if (field.message !== undefined) return generateFields(field.message, random)
  if (field.enum !== undefined) return random.pick(field.enum.values).number
  if (isCounter(field)) return random.pick([...NUMBERS, 2 ** 32, Number.MAX_SAFE_INTEGER])
  return scalar(field.scalar!, random)
}

/** Generates random field values for a message, omitting some of the fields. */
const generateFields = (schema: DescMessage, random: Prng): { [name: string]: unknown } => {
  const fields: { [name: string]: unknown } = {}
  for (const member of schema.members) {
    if (random.chance(200)) continue
    if (member.kind === "oneof") {
      const field = random.pick(member.fields)
      fields[member.localName] = { case: field.localName, value: generateFieldValue(field, random) }
    } else if (member.fieldKind === "list") {
      const items = Array.from({ length: random.below(4) }, () =>
        generateFieldValue(member, random)
      )
      fields[member.localName] = items
    } else fields[member.localName] = generateFieldValue(member, random)
  }
  return fields
}

/** Rewrites a random byte as an overlong varint with the same value. */
const stretched = (bytes: Uint8Array, random: Prng): Uint8Array => {
  const at = bytes.length === 0 ? 0 : random.below(bytes.length)
  if (!(bytes[at]! < 128)) return bytes
  const more = new Uint8Array(random.below(10)).fill(0x80)
  return Uint8Array.of(
    ...bytes.subarray(0, at),
    bytes[at]! | 0x80,
    ...more,
    0,
    ...bytes.subarray(at + 1)
  )
}

const read = (decode: () => unknown): unknown => {
  try {
    return decode()
  } catch {
    return "refused"
  }
}
const READ = { readUnknownFields: false }

describe("compiled codecs", () => {
  it("encode and decode like protobuf-es, for both messages and plain field objects", () => {
    const random = new Prng(1)
    for (const schema of schemas) {
      for (let i = 0; i < 100; i++) {
        const fields = generateFields(schema, random)
        const bytes = toBinary(schema, create(schema, fields))
        expect(getCodec(schema).encode(fields)).toEqual(bytes)
        expect(getCodec(schema).encode(create(schema, fields))).toEqual(bytes)
        expect(getCodec(schema).decode(bytes)).toEqual(fromBinary(schema, bytes))
      }
    }
  })

  it("accept and reject the same bytes as protobuf-es", () => {
    const random = new Prng(2)
    for (const schema of schemas) {
      const checkCounters = makeCounterCheck(schema)
      for (let i = 0; i < 300; i++) {
        const whole = toBinary(schema, create(schema, generateFields(schema, random)))
        const bytes = random.chance(300) ? stretched(whole, random) : whole
        for (let left = random.below(4); left > 0 && bytes.length > 0; left--)
          bytes[random.below(bytes.length)] = random.below(256)
        const cut = bytes.subarray(
          0,
          random.chance(300) ? random.below(bytes.length + 1) : undefined
        )
        const expected = read(() => {
          const message = fromBinary(schema, cut, READ)
          checkCounters?.(message)
          return message
        })
        expect(read(() => getCodec(schema).decode(cut))).toEqual(expected)
      }
    }
  })

  it("are available for every message type of the built-in protocols", () => {
    const without = schemas.filter((schema) => compileCodec(schema) === undefined)
    const used = without.filter(({ typeName }) => !typeName.startsWith("hetpaxosref."))
    expect(used.map(({ typeName }) => typeName)).toEqual([])
  })

  it("fall back to protobuf-es for an invalid value, so that the error names the field", () => {
    expect(() => getCodec(ProposalSchema).encode({ slot: "one" })).toThrow(/Proposal\.slot/)
  })

  it("fall back to protobuf-es when code generation from strings is disallowed", () => {
    const program = `
      const { getCodec } = await import("./src/protocol/codec.ts")
      const { ProposalSchema } = await import("./gen/paxos/v1/paxos_pb.ts")
      const { decode, encode } = getCodec(ProposalSchema)
      console.log(decode(encode({ slot: 7 })).slot)`
    const flags = ["--disallow-code-generation-from-strings", "--conditions=quorate-source"]
    const { stdout } = spawnSync(process.execPath, [...flags, "--input-type=module", "-e", program])
    expect(stdout.toString().trim()).toBe("7")
  })
})
