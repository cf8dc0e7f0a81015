import type { DescMethodUnary } from "@bufbuild/protobuf"
import { EmptySchema, FileOptionsSchema } from "@bufbuild/protobuf/wkt"
import { createRouterTransport } from "@connectrpc/connect"
import { expect, it } from "vitest"
import { Kv } from "../../../test/support/golden/ts/kv/v1/kv_pb.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { makeUnaryRoute } from "./anonymousCalls.ts"

const call = (types: object, useBinaryFormat: boolean) => {
  const { plain } = Kv.method
  const method = { ...plain, input: EmptySchema, output: EmptySchema, ...types } as DescMethodUnary
  const route = makeUnaryRoute(method, {
    unary: (_, done) => {
      done({ body: NO_BYTES })
      return () => {}
    }
  })
  const transport = createRouterTransport((router) => router.rpc(method, route as never), {
    transport: { useBinaryFormat }
  })
  return transport.unary(method, undefined, undefined, undefined, {})
}

it.each(["input", "output"])("a route rejects JSON if its %s is extendable", async (side) => {
  const types = { [side]: FileOptionsSchema }
  await expect(call(types, false)).rejects.toThrow("JSON would drop the extensions of google.")
  await expect(call(types, true)).resolves.toBeDefined()
  await expect(call({}, false)).resolves.toBeDefined()
})
