import { create } from "@bufbuild/protobuf"
import { Code, ConnectError, createHandlerContext } from "@connectrpc/connect"
import { expect, it, vi } from "vitest"
import { Health } from "../../../gen/grpc/health/v1/health_pb.ts"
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
