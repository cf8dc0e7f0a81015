/** A TLS-terminating reverse proxy in front of a group, for Quorate and standard clients. */
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import * as grpc from "@grpc/grpc-js"
import { assert, describe, it } from "vitest"
import {
  DeliverySchema,
  MessageSchema,
  ReliableBroadcast
} from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
import { makeAuthority } from "../../support/network/certificates.ts"
import { PROXIES, type ProxyName, StockProxy } from "../../support/network/reverseProxies.ts"
import {
  type BroadcastGroupOptions,
  startBroadcastGroup
} from "../../support/sockets/broadcastGroup.ts"

const authority = makeAuthority()
const HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"]
const certificate = authority.issue(["localhost", ...HOSTS])

const fronted = async (
  name: ProxyName,
  options: BroadcastGroupOptions = {},
  isBetweenPeers = false
) => {
  const proxy = await StockProxy.start(name, "before", {
    files: { "front.pem": certificate.pem.cert, "front.pem.key": certificate.pem.key }
  })
  const group = await startBroadcastGroup({
    addresses: proxy.addresses(7000),
    clientAddresses: proxy.addresses(7400),
    ...(isBetweenPeers && { peerAddresses: proxy.addresses(7400) }),
    tls: { clients: true, peers: isBetweenPeers },
    member: {
      trustedProxies: ["127.0.0.1"],
      ...(isBetweenPeers && { tls: { ca: authority.file } })
    },
    ...options
  })
  const front = `localhost:${proxy.address(7400).split(":")[1]}`
  return { group, front }
}

/** Makes a call with @grpc/grpc-js. */
const grpcCall = async (address: string, text: string): Promise<string> => {
  const client = new grpc.Client(address, grpc.credentials.createSsl(Buffer.from(authority.pem)))
  const reply = await new Promise<string>((resolve, reject) => {
    client.makeUnaryRequest<string, string>(
      "/rb.v1.ReliableBroadcast/Broadcast",
      (it) => Buffer.from(toBinary(MessageSchema, { $typeName: "rb.v1.Message", text: it })),
      (bytes) => fromBinary(DeliverySchema, bytes).text,
      text,
      (error, answer) => (error === null ? resolve(answer!) : reject(error))
    )
  })
  client.close()
  return reply
}

describe.each(PROXIES)("%s as a reverse proxy", (name) => {
  it("terminates TLS around encrypted links", async () => {
    const { group } = await fronted(name, { security: "encrypted" })
    await group.client({ tls: { ca: authority.file } }).load(50)
  })

  it("terminates TLS around members' encrypted unary calls", async () => {
    const { group } = await fronted(name, { security: "encrypted", transport: "unary" }, true)
    await group.client({ tls: { ca: authority.file } }).load(20)
  })

  it("forwards calls from Connect and gRPC clients", async () => {
    const { front } = await fronted(name)
    const transport = createConnectTransport({
      baseUrl: `https://${front}`,
      httpVersion: "2",
      nodeOptions: { ca: authority.pem }
    })
    const connect = createClient(ReliableBroadcast, transport)
    for (const text of ["one", "two", "three", "four", "five"]) {
      assert.strictEqual((await connect.broadcast({ text })).text, text)
      assert.strictEqual(await grpcCall(front, `gRPC ${text}`), `gRPC ${text}`)
    }
  })
})
