/** Groups whose members communicate through unary calls, over real sockets. */
import { readFileSync, writeFileSync } from "node:fs"
import { connect } from "node:http2"
import { join } from "node:path"
import { Effect, Exit, Layer, ManagedRuntime, Scope } from "effect"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Quorum } from "../../src/index.ts"
import { NodeGroup } from "../../src/platform-node/index.ts"
import * as Replica from "../../src/runtime/server/Replica.ts"
import { runKeygen } from "../support/cli.ts"
import { eventually } from "../support/eventually.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"

const NODES = [1, 2, 3, 4]

/** Creates a four-node group in Byzantine mode, with keys, whose members use unary calls. */
const makeGroup = async (security: string) => {
  const folder = join(makeTempDir(), "keys")
  const addresses = (await findFreePorts(NODES.length)).map((port) => `127.0.0.1:${port}`)
  const at = addresses.flatMap((address) => ["--address", address])
  const args = ["--group", "calls", "--nodes", "4", "--out", folder, ...at, "--security", security]
  expect(runKeygen(args)).toMatchObject({ code: 0 })
  const config = JSON.parse(readFileSync(join(folder, "group.json"), "utf8"))
  const file = (transport: string): string => {
    const path = join(folder, `${transport}.json`)
    writeFileSync(path, JSON.stringify({ ...config, transport }))
    return path
  }
  const start = async (id: number, transport = "unary"): Promise<void> => {
    const member = NodeGroup.layerMember(file(transport), id, {
      key: join(folder, `node-${id}.pem`)
    })
    const scope = Scope.makeUnsafe()
    onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
    const layer = Replica.layer(Bracha).pipe(Layer.provide(member))
    await Effect.runPromise(Layer.buildWithScope(layer, scope))
  }
  const call = (): ((text: string) => Promise<string>) => {
    const layer = ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(file("unary"))))
    const runtime = ManagedRuntime.make(layer)
    onTestFinished(() => runtime.dispose())
    return (text) =>
      runtime.runPromise(
        ReliableBroadcast.use((rb) =>
          Effect.map(
            rb.broadcast(
              { text },
              Quorum.matching((it) => it.text),
              { timeoutMs: 300_000 }
            ),
            (it) => it.text
          )
        )
      )
  }
  return { addresses, start, call }
}

describe.each(["plaintext", "encrypted"])("unary members with %s links", (security) => {
  it("serve small and large requests", async () => {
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
