/** Calls from standard clients: @grpc/grpc-js, buf curl and Connect. */
import { execFile } from "node:child_process"
import { cpSync } from "node:fs"
import { join } from "node:path"
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node"
import { assert, describe, it } from "@effect/vitest"
import * as grpc from "@grpc/grpc-js"
import { Effect, Layer } from "effect"
import { ROOT } from "../repository/sources.ts"
import {
  type GetReply,
  GetReplySchema,
  GetRequestSchema,
  Kv as KvDescriptor
} from "../support/golden/ts/kv/v1/kv_pb.ts"
import { makeTempDir } from "../support/processes/program.ts"
import { Kv, makeKv, type Received } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Starts three nodes. Returns the messages that they receive, and the first node's address. */
const running = Effect.gen(function* () {
  const { node, config, client } = yield* SocketGroup.effect({ network: "http2", size: 3 })
  const heard: ReadonlyArray<Received> = [1, 2, 3].map(() => ({
    hints: [],
    told: [],
    interrupted: []
  }))
  for (const id of [1, 2, 3]) yield* Layer.build(node(id, makeKv(heard[id - 1])))
  return { heard, address: config.nodes[0]!.address, client }
})
const text = (reply: GetReply): string => Buffer.from(reply.value).toString()

/** Makes a call with @grpc/grpc-js. Returns the reply or the gRPC error. */
const grpcCall = (address: string, method: string, key: string) =>
  Effect.promise(async () => {
    const client = new grpc.Client(address, grpc.credentials.createInsecure())
    const answer = await new Promise<GetReply | grpc.ServiceError>((resolve) => {
      client.makeUnaryRequest<Uint8Array, GetReply>(
        `/kv.v1.Kv/${method}`,
        (bytes) => Buffer.from(bytes),
        (buffer) => fromBinary(GetReplySchema, buffer),
        toBinary(GetRequestSchema, { $typeName: "kv.v1.GetRequest", key }),
        (error, reply) => resolve(error ?? reply!)
      )
    })
    client.close()
    return answer
  })

/** Creates a directory that contains the service's proto files. */
const schema = (): string => {
  const folder = makeTempDir()
  cpSync(join(ROOT, "proto/quorate"), join(folder, "quorate"), { recursive: true })
  cpSync(join(ROOT, "test/support/golden/proto/kv"), join(folder, "kv"), { recursive: true })
  return folder
}

const bufCurl = (address: string, method: string, data: string, protocol: string) =>
  Effect.promise(
    () =>
      new Promise<{ readonly stdout: string; readonly stderr: string }>((resolve) => {
        const args = ["curl", "--schema", schema()]
        const url = `http://${address}/kv.v1.Kv/${method}`
        // Only gRPC needs HTTP/2.
        if (protocol === "grpc") args.push("--http2-prior-knowledge")
        execFile(
          join(ROOT, "node_modules/.bin/buf"),
          [...args, "--protocol", protocol, "-d", data, url],
          { cwd: ROOT },
          (_, stdout, stderr) => resolve({ stdout, stderr })
        )
      })
  )

describe("a node with standard clients", () => {
  it.live("serves RPC, QUORUM and MULTIPARTY methods to a gRPC client", () =>
    Effect.gen(function* () {
      const { address } = yield* running
      for (const method of ["Plain", "Read", "Get"]) {
        const reply = yield* grpcCall(address, method, `a key for ${method}`)
        assert.notInstanceOf(reply, Error)
        assert.strictEqual(text(reply as GetReply), `a key for ${method}`)
      }
    }).pipe(Effect.scoped)
  )

  it.live("returns gRPC status codes for failed calls, phases and unknown methods", () =>
    Effect.gen(function* () {
      const { address } = yield* running
      const code = (method: string, key: string) =>
        Effect.map(grpcCall(address, method, key), (it) => (it as grpc.ServiceError).code)
      assert.strictEqual(yield* code("Read", "missing"), grpc.status.NOT_FOUND)
      assert.strictEqual(yield* code("Accept", ""), grpc.status.UNIMPLEMENTED)
      assert.strictEqual(yield* code("NoSuchMethod", "a"), grpc.status.UNIMPLEMENTED)
    }).pipe(Effect.scoped)
  )

  it.live("serves buf curl over gRPC and Connect", () =>
    Effect.gen(function* () {
      const { address } = yield* running
      for (const protocol of ["grpc", "connect"]) {
        const { stdout, stderr } = yield* bufCurl(address, "Plain", '{"key":"a"}', protocol)
        assert.deepStrictEqual(JSON.parse(stdout || "{}"), { value: "YQ==" }, stderr)
      }
    }).pipe(Effect.scoped)
  )

  it.live("handles a unicast locally and forwards a multicast to all nodes", () =>
    Effect.gen(function* () {
      const { address, heard, client } = yield* running
      const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
      const plain = createClient(KvDescriptor, transport)
      yield* Effect.promise(() => plain.tell({ key: "a" }))
      yield* Effect.promise(() => plain.hint({ key: "b" }))
      // One-way messages are not acknowledged, so keep calling until every node has the hint.
      yield* Kv.use((it) => it.read({ key: "c" })).pipe(
        Effect.provide(Layer.provide(Kv.layer, client)),
        Effect.repeat({ until: () => heard.every(({ hints }) => hints.length > 0) })
      )
      assert.deepStrictEqual(
        heard.map(({ hints }) => hints),
        [["b"], ["b"], ["b"]]
      )
      assert.deepStrictEqual(
        heard.map(({ told }) => told),
        [["a"], [], []]
      )
    }).pipe(Effect.scoped)
  )

  it.live("interrupts the handler when the client cancels its call", () =>
    Effect.gen(function* () {
      const { address, heard } = yield* running
      const transport = createGrpcTransport({ baseUrl: `http://${address}` })
      const plain = createClient(KvDescriptor, transport)
      const call = Effect.tryPromise((signal) => plain.read({ key: "never" }, { signal }))
      const ended = yield* Effect.exit(Effect.timeout(call, "200 millis")).pipe(
        // On a busy machine, the client may cancel the call before any handler has started.
        Effect.repeat({ until: () => heard.some(({ interrupted }) => interrupted.length > 0) })
      )
      assert.strictEqual(ended._tag, "Failure")
      const reply = yield* Effect.promise(() => plain.read({ key: "again" }))
      assert.strictEqual(text(reply), "again")
    }).pipe(Effect.scoped)
  )
})
