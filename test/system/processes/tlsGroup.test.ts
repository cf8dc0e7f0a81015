/** Groups whose nodes terminate TLS, and the errors for invalid TLS files and options. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import * as grpc from "@grpc/grpc-js"
import { Effect, Layer } from "effect"
import type { GroupConfigError } from "quorate"
import type { StorageError } from "quorate/runtime"
import { assert, describe, it } from "vitest"
import {
  DeliverySchema,
  MessageSchema,
  ReliableBroadcast
} from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
import { NodeGroup } from "../../../src/platform-node/index.ts"
import { eventually } from "../../support/eventually.ts"
import { getTestCertificate, makeAuthority } from "../../support/network/certificates.ts"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"
import {
  BroadcastClient,
  type BroadcastGroupOptions,
  startBroadcastGroup
} from "../../support/sockets/broadcastGroup.ts"

const { authority, certificate } = getTestCertificate()
const listenTls = { cert: certificate.cert, key: certificate.key, clientCa: authority.file }
const tls = { ca: authority.file, cert: certificate.cert, key: certificate.key }

const start = (more: BroadcastGroupOptions = {}) =>
  startBroadcastGroup({
    tls: { peers: true, clients: true },
    member: { listenTls, tls },
    ...more
  })

describe("a group with mutual TLS", () => {
  it("serves a Quorate client", async () => {
    const group = await start()
    await group.client({ tls }).load(50)
  })

  it("works when its members use unary calls", async () => {
    const group = await start({ transport: "unary", security: "encrypted" })
    await group.client({ tls }).load(30)
  })

  it("serves standard Connect and gRPC clients", async () => {
    const { addresses } = await start()
    const { cert, key } = certificate.pem
    const transport = createConnectTransport({
      baseUrl: `https://${addresses[0]}`,
      httpVersion: "2",
      nodeOptions: { ca: authority.pem, cert, key }
    })
    const connect = createClient(ReliableBroadcast, transport)
    assert.strictEqual((await connect.broadcast({ text: "by Connect" })).text, "by Connect")
    const pem = [authority.pem, key, cert].map((text) => Buffer.from(text)) as [
      Buffer,
      Buffer,
      Buffer
    ]
    // grpc-js sends its target as the TLS server name, which must not be an IP address.
    const options = { "grpc.ssl_target_name_override": "localhost" }
    const client = new grpc.Client(addresses[1]!, grpc.credentials.createSsl(...pem), options)
    const reply = await new Promise((resolve) => {
      client.makeUnaryRequest(
        "/rb.v1.ReliableBroadcast/Broadcast",
        (text: string) =>
          Buffer.from(toBinary(MessageSchema, { $typeName: "rb.v1.Message", text })),
        (bytes) => fromBinary(DeliverySchema, bytes).text,
        "by gRPC",
        (error, text) => resolve(error ?? text)
      )
    })
    client.close()
    assert.strictEqual(reply, "by gRPC")
  })

  it("reports a missing client certificate to the client", async () => {
    const group = await start()
    const client = group.client({ tls: { ca: authority.file } })
    // On a busy machine, the call may time out before the node rejects it.
    await eventually(async () => {
      const failure = await client.call("never", 1_000).then(
        () => "an answer",
        (error: Error) => error.message
      )
      assert.match(failure, /requires a client certificate/)
    })
  })
})

it("the secureServer example terminates TLS and serves a client", async () => {
  const folder = makeTempDir()
  const [port] = await findFreePorts(1)
  const nodes = [{ id: 1, address: `127.0.0.1:${port}`, tls: true }]
  const file = join(folder, "group.json")
  const group = { group: "one", faults: "byzantine", f: 0, durable: false, nodes }
  writeFileSync(file, JSON.stringify(group))
  writeFileSync(join(folder, "ca.pem"), authority.pem)
  writeFileSync(join(folder, "node.pem"), certificate.pem.cert)
  writeFileSync(join(folder, "node.key"), certificate.pem.key, { mode: 0o600 })
  const server = runSource("apps/reliable-broadcast/secureServer.ts", ["1"], { cwd: folder })
  assert.include(
    await server.started,
    `node 1: group one, address https://127.0.0.1:${port}, store none`
  )
  const client = new BroadcastClient(file, { tls })
  assert.strictEqual(await client.call("hello"), "hello")
})

/** Returns the error message with which a member's or a client's layer fails. */
const getRejection = async (
  options: NodeGroup.MemberOptions & NodeGroup.FileOptions,
  { secure = true, client = false } = {}
): Promise<string> => {
  const file = join(makeTempDir(), "group.json")
  const node = { id: 1, address: "127.0.0.1:7001", ...(secure && { tls: true }) }
  writeFileSync(
    file,
    JSON.stringify({ group: "g", faults: "crash", f: 0, durable: false, nodes: [node] })
  )
  const layer: Layer.Layer<never, GroupConfigError | StorageError> = Layer.effectDiscard(
    Effect.void
  ).pipe(
    Layer.provide(
      client ? NodeGroup.layerFile(file, options) : NodeGroup.layerMember(file, 1, options)
    )
  )
  return (await Effect.runPromise(Effect.flip(Effect.scoped(Layer.build(layer))))).message
}

describe("TLS configuration errors at startup", () => {
  const other = makeAuthority().issue()
  const { cert, key } = certificate
  const text = join(authority.folder, "text")
  writeFileSync(text, "-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----\n")
  const expired = authority.issue(undefined, -1)
  const files: ReadonlyArray<[string, NonNullable<NodeGroup.MemberOptions["listenTls"]>, RegExp]> =
    [
      [
        "a missing file",
        { cert: "/nowhere.pem", key },
        /nowhere\.pem: failed to read .*; check the path/
      ],
      ["no certificate", { cert: key, key }, /c1\.key: no PEM certificate found; check the/],
      ["a malformed certificate", { cert: text, key }, /text: no PEM certificate found/],
      ["no key", { cert, key: cert }, /c1\.pem: no PEM private key found; check .* key file/],
      [
        "a mismatched key",
        { cert, key: other.key },
        /private key does not match the certificate in .*c1\.pem/
      ],
      [
        "an expired certificate",
        { cert: expired.cert, key: expired.key },
        /certificate expired on .*; renew/
      ],
      ["an invalid CA file", { cert, key, clientCa: key }, /c1\.key: no PEM certificate found/]
    ]
  it.each(files)("include a hint for %s", async (_, listenTls, expected) => {
    assert.match(await getRejection({ listenTls }), expected)
  })

  it("include a hint for a client certificate without a key", async () => {
    assert.match(
      await getRejection({ tls: { cert } }, { client: true }),
      /^tls: "cert" is set without "key"; set both or neither$/
    )
  })

  it("include a hint for options that contradict the group file", async () => {
    const plain = { secure: false }
    assert.match(
      await getRejection({ tls }, { ...plain, client: true }),
      /no node in group .* uses TLS; set/
    )
    assert.match(
      await getRejection({}),
      /node 1 has "tls": true in the group file, but no TLS certificate/
    )
    assert.match(
      await getRejection({ listenTls }, plain),
      /node 1 sets listenTls, but its entry in the group file does not enable TLS/
    )
    assert.match(
      await getRejection({ listen: "7001" }, plain),
      /invalid listen address "7001" for node 1; expected/
    )
  })
})
