/** Groups whose members communicate through unary calls, over real sockets. */

import { connect } from "node:http2"
import { Effect, Layer } from "effect"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Quorum } from "../../src/index.ts"
import { NodeGroup } from "../../src/platform-node/index.ts"
import { keygenWith } from "../support/cli.ts"
import { eventually } from "../support/eventually.ts"
import { LargeBracha } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const NODES = [1, 2, 3, 4]

/** Creates a four-node group in Byzantine mode, with keys, whose members use unary calls. */
const makeGroup = async (security: string) => {
  const keys = keygenWith("--group", "calls", "--security", security)
  const group = await SocketGroup.make({ size: NODES.length, keys, transport: "unary" })
  const start = (id: number, transport: "unary" | "http2" = "unary") =>
    group.deploy(id, LargeBracha, { groupFile: group.copyGroupFile({ transport }) })
  const call = (): ((text: string) => Promise<string>) => {
    const runtime = group.makeRuntime(
      Layer.provide(ReliableBroadcast.layer, NodeGroup.layerFile(group.groupFile))
    )
    return (text) =>
      runtime.runPromise(
        ReliableBroadcast.use((rb) =>
          Effect.map(
            rb.broadcast({ text }, { policy: Quorum.matching((it) => it.text), timeout: 300_000 }),
            (it) => it.text
          )
        )
      )
  }
  return { addresses: group.addresses, start, call }
}

describe.each(["plaintext", "encrypted"])("unary members with %s links", (security) => {
  it("serve small and large requests from a Quorate client", async () => {
    const { start, call } = await makeGroup(security)
    for (const id of NODES) await start(id)
    const broadcast = call()
    for (let i = 0; i < 20; i++) expect(await broadcast(`${i}`)).toBe(`${i}`)
    const large = "x".repeat(900_000)
    expect(await broadcast(large)).toBe(large)
  })
})

/** Makes a call without a client library. */
const postRequest = (
  address: string,
  path: string,
  headers: Record<string, string>,
  body = ""
): Promise<{ readonly status: number; readonly code: string; readonly text: string }> => {
  const session = connect(`http://${address}`)
  onTestFinished(() => session.destroy())
  return new Promise((resolve, reject) => {
    const stream = session.request({ ":method": "POST", ":path": path, ...headers })
    const answer = { status: 0, code: "", text: "" }
    stream.on("response", (it) => {
      answer.status = it[":status"]!
      answer.code = String(it["quorate-code"] ?? "")
    })
    stream.on("data", (chunk) => {
      answer.text += chunk
    })
    stream.on("error", reject)
    stream.on("end", () => resolve(answer))
    stream.end(body)
  })
}

const ECHO = "/rb.v1.ReliableBroadcast/Echo"
const PROTO = { "content-type": "application/proto" }
const MEMBER = { "quorate-link": "ab".repeat(16), "quorate-from": "1", "quorate-to": "2" }
const HANDSHAKE = { ...PROTO, ...MEMBER, "quorate-call": "handshake", "quorate-frame": "1" }

describe("a member that uses unary calls", () => {
  it("rejects calls with the wrong group, transport, sender or link", async () => {
    const { addresses, start } = await makeGroup("plaintext")
    await start(2)
    await start(3, "http2")
    const [, unary, link] = addresses as [string, string, string]
    const of = (group: string) => ({ ...HANDSHAKE, "quorate-group": group })
    const handshake = "/quorate.v1.Peer/Handshake"
    const [wrong, other, unknown] = await Promise.all([
      postRequest(unary, handshake, of("other")),
      postRequest(link, handshake, { ...of("calls"), "quorate-to": "3" }),
      postRequest(unary, handshake, { ...of("calls"), "quorate-from": "77" })
    ])
    expect([wrong.code, other.code, unknown.code]).toEqual(Array(3).fill("wrong_group"))
    expect(other.text).toContain('set \\"transport\\" to the same value in every group file')
    const phase = { ...PROTO, ...MEMBER, "quorate-call": "phase", "quorate-frame": "1" }
    expect(await postRequest(unary, ECHO, phase)).toMatchObject({ status: 503, code: "not_ready" })
    const none = await postRequest(unary, ECHO, { ...phase, "quorate-link": "x" })
    expect(none).toMatchObject({ status: 400, code: "malformed" })
  })

  it("reports a transport mismatch with a streaming member, on both sides", async () => {
    const printed = vi.spyOn(console, "error").mockImplementation(() => {})
    onTestFinished(() => printed.mockRestore())
    const { start } = await makeGroup("encrypted")
    for (const [id, transport] of [
      [1, "unary"],
      [2, "unary"],
      [3, "http2"],
      [4, "http2"]
    ] as const) {
      await start(id, transport)
    }
    const hasReported = (id: number): boolean =>
      printed.mock.calls.some(
        ([line]) =>
          String(line).includes(` node ${id}: `) &&
          String(line).includes('set "transport" to the same value in every group file')
      )
    await eventually(() => NODES.every(hasReported))
  })

  it("accepts phase messages only from members and only in binary", async () => {
    const { addresses, start } = await makeGroup("plaintext")
    await start(1)
    const json = { "content-type": "application/json" }
    const [, known, plain, binary] = await Promise.all([
      postRequest(addresses[0]!, "/quorate.v1.Peer/Send", { ...json, ...MEMBER }, "{}"),
      postRequest(addresses[0]!, ECHO, { ...json, ...MEMBER, "quorate-call": "phase" }, "{}"),
      postRequest(addresses[0]!, ECHO, json, "{}"),
      postRequest(addresses[0]!, ECHO, PROTO)
    ])
    expect(known).toMatchObject({ status: 400, code: "malformed" })
    expect(known.text).toContain(
      "invalid content type application/json for a member call: expected application/proto"
    )
    for (const answer of [plain, binary]) {
      expect(answer).toMatchObject({ status: 501, code: "unimplemented" })
      expect(answer.text).toContain("is a PHASE method, which only group members can send")
    }
  })
})
