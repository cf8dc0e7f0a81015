import { create, toBinary } from "@bufbuild/protobuf"
import {
  Code,
  ConnectError,
  createClient,
  createHandlerContext,
  createRouterTransport
} from "@connectrpc/connect"
import { expect, it, vi } from "vitest"
import { Health } from "../../../gen/grpc/health/v1/health_pb.ts"
import { ReadStreamResponseSchema } from "../../../gen/quorate/v1/stream_pb.ts"
import type { UnaryReply } from "../../runtime/transport/Transport.ts"
import { makeStreamRoute, makeUnaryRoute } from "./anonymousCalls.ts"

it("a request that was canceled before its route ran never reaches the node", async () => {
  const { check, watch } = Health.method
  const context = createHandlerContext({
    service: Health,
    method: check,
    protocolName: "connect",
    requestMethod: "POST",
    url: "http://localhost",
    requestSignal: AbortSignal.abort(new ConnectError("canceled", Code.Canceled))
  })
  const request = create(check.input) as never
  const calls = { unary: vi.fn(() => () => {}) }
  const items = makeStreamRoute(watch, calls)(request, context)[Symbol.asyncIterator]()
  const canceled = { code: Code.Canceled }
  await expect(items.next()).rejects.toMatchObject(canceled)
  await expect(makeUnaryRoute(check, calls)(request, context)).rejects.toMatchObject(canceled)
  expect(calls.unary).not.toHaveBeenCalled()
})

it("makeStreamRoute fails only the stream if an item cannot be decoded", async () => {
  const read = Promise.withResolvers<(reply: UnaryReply) => void>()
  const route = makeStreamRoute(Health.method.watch, {
    unary: (_, done) => {
      read.resolve(done)
      return () => {}
    }
  })
  const transport = createRouterTransport((router) =>
    router.rpc(Health.method.watch, route as never)
  )
  const first = createClient(Health, transport).watch({})[Symbol.asyncIterator]().next()
  const reply = await read.promise
  const response = create(ReadStreamResponseSchema, { items: [Uint8Array.of(0xff)] })
  // The node delivers replies synchronously, so it would receive the exception.
  expect(() => reply({ body: toBinary(ReadStreamResponseSchema, response) })).not.toThrow()
  await expect(first).rejects.toMatchObject({ code: Code.Internal })
})
