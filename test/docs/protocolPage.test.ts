/** Checks the examples, limits and headers in docs/reference/wire-protocol.md against the code. */
import { createPrivateKey, createPublicKey, sign, X509Certificate } from "node:crypto"
import { describe, expect, it } from "vitest"
import { Envelope_KindSchema } from "../../gen/quorate/v1/link_pb.ts"
import { GroupConfigError } from "../../src/group/errors.ts"
import { parseGroup } from "../../src/group/Group.ts"
import { toEpochPlan } from "../../src/group/groupPlan.ts"
import { LINK_HEADER } from "../../src/link/unary/unaryHeaders.ts"
import { makeCertificate } from "../../src/platform-node/keys/certificate.ts"
import { exportRawKey } from "../../src/platform-node/keys/nodeKeys.ts"
import { HEADER } from "../../src/wire/callHeaders.ts"
import { decodeFrame, encodeFrame } from "../../src/wire/frame.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { readSource } from "../repository/sources.ts"
import { linkHello } from "../support/harnesses/link.ts"
import { RED_AND_BLUE } from "../support/hetpaxos/learners.ts"
import { readTestVectors } from "../support/models/wireVectors.ts"
import { DOCUMENTED_LIMITS } from "./documentedLimits.ts"

const { text } = readSource("docs/reference/wire-protocol.md")
/** The rows of the table in section `title`, with cells trimmed and backticks removed. */
const parseRows = (title: string): ReadonlyArray<ReadonlyArray<string>> =>
  text
    .split(/^## /m)
    .find((section) => section.startsWith(title))!
    .split("\n")
    .filter((line) => line.startsWith("| ") && !line.startsWith("|---"))
    .slice(1)
    .map((line) => line.split("|").map((cell) => cell.trim().replaceAll("`", "")))

describe("the wire protocol page", () => {
  const examples = [...text.matchAll(/```hex\n([^`]*)```/g)].map(([, hex]) =>
    Uint8Array.from(hex!.trim().split(/\s+/), (byte) => Number.parseInt(byte, 16))
  )
  const session = makeSessionKey(1_764_000_000_000, new Uint8Array(16).fill(0xab))
  const method = getMethodId("kv.v1.Store/Get")

  it("shows example frames that decode as described and round-trip", () => {
    const [hello, open, request, reply, idle, ...rest] = examples.map((it) => decodeFrame(it)!)
    expect(rest).toEqual([])
    expect(hello).toEqual({ sequence: 1, credit: 0, content: linkHello() })
    expect(open).toMatchObject({
      sequence: 2,
      content: { kind: "open", channel: 1, hello: { version: 1, group: "demo", node: 2 } }
    })
    expect(request).toMatchObject({
      sequence: 3,
      content: {
        channel: 1,
        messages: [{ kind: "request", session, index: 1, ackedBelow: 1, method, deadlineMs: 5000 }]
      }
    })
    expect(reply).toMatchObject({
      sequence: 3,
      content: { channel: 1, messages: [{ kind: "reply", session, index: 1 }] }
    })
    expect(idle).toEqual({
      sequence: 4,
      credit: 0,
      content: { kind: "messages", channel: 0, messages: [] }
    })
    expect(examples.map((bytes) => encodeFrame(decodeFrame(bytes)!))).toEqual(examples)
    expect(text).toContain(method.toString(16))
  })

  it("shows the certificate that a host presents", () => {
    const vectors = readTestVectors("16.")
    const der = Buffer.from(`302e020100300506032b657004220420${vectors["private host key"]}`, "hex")
    const key = createPrivateKey({ key: der, format: "der", type: "pkcs8" })
    const publicKey = exportRawKey(createPublicKey(key))
    const pem = makeCertificate({ publicKey, sign: (message) => sign(null, message, key) })
    expect(new X509Certificate(pem).raw.toString("hex")).toBe(vectors.certificate)
  })

  it("lists the current values of the limits", () => {
    const rows = parseRows("11.")
    for (const [, name, value] of rows) {
      const number = Number.parseInt(value!.replaceAll(",", ""), 10)
      expect(number, name).toBe(DOCUMENTED_LIMITS[name!])
    }
    expect(rows.length).toBeGreaterThan(10)
  })

  it("lists the headers of calls without a link", () => {
    expect(parseRows("10.").map(([, header]) => header)).toEqual(Object.values(HEADER))
  })

  it("lists the headers of links over unary calls", () => {
    const headers = parseRows("18.").flatMap(([, header]) =>
      header!.startsWith("quorate-") ? [header] : []
    )
    expect(headers).toEqual(Object.values(LINK_HEADER))
  })

  it("lists the fields of an epoch description in canonical order", () => {
    const documented = /in this order: ([^.]*)\./.exec(text)![1]!.replaceAll("`", "").split(/,\s/)
    const key = (digit: number) => `${digit}`.repeat(64)
    const nodes = [1, 2, 3, 4, 5].map((id) => ({ id, address: `10.0.0.${id}:1`, key: key(id) }))
    const optional = { security: "encrypted", stateBytesMax: 9e6 }
    const file = { group: "all", faults: "crash", durable: true, nodes, ...optional }
    const rule = { needed: 4, of: [1, 2, 3, 4, 5] }
    const publicKey = key(7).repeat(3)
    const publicShares = Object.fromEntries(nodes.map(({ id }) => [id, publicKey]))
    const groups = [
      { ...file, clients: [key(6)], operators: [key(6)], quorums: { fast: rule } },
      { ...file, thresholdKeys: { threshold: 3, publicKey, publicShares } },
      {
        ...RED_AND_BLUE,
        ...file,
        faults: "byzantine",
        clients: "any",
        allowAnonymous: true,
        allowStalls: true
      }
    ]
    const fields = groups.map((config) => {
      const group = parseGroup(config, "group.json")
      if (group instanceof GroupConfigError) throw group
      return Object.keys(JSON.parse(new TextDecoder().decode(toEpochPlan(group).encodedConfig)))
    })
    for (const named of fields)
      expect(documented.filter((field) => named.includes(field))).toEqual(named)
    expect(new Set(fields.flat())).toEqual(new Set(documented))
  })

  it("lists every message kind with its number", () => {
    const documented = parseRows("7.").map(([, kind]) => kind)
    const kinds = Envelope_KindSchema.values.filter(({ number }) => number > 0)
    expect(documented).toEqual(kinds.map(({ name, number }) => `${number} ${name}`))
  })
})
