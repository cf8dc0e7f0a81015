import type { Http2ServerResponse } from "node:http2"
import { Writable } from "node:stream"
import { Code } from "@connectrpc/connect"
import { universalResponseToNodeResponse } from "@connectrpc/connect-node"
import { describe, expect, it } from "vitest"
import { abortOnWriteError } from "../../../src/platform-node/http2/anonymousRoutes.ts"

describe("abortOnWriteError", () => {
  it("turns a canceled write into an aborted request, which Connect does not log", async () => {
    const canceled = Object.assign(new Error("write ECANCELED"), { code: "ECANCELED" })
    const stream = new Writable({ highWaterMark: 1, write: (_, __, done) => done(canceled) })
    const response = Object.assign(stream, {
      writeHead: () => {}
    }) as unknown as Http2ServerResponse
    async function* body() {
      yield new Uint8Array(2)
    }
    abortOnWriteError(response)
    await expect(
      universalResponseToNodeResponse({ status: 200, body: body() }, response)
    ).rejects.toMatchObject({ code: Code.Aborted })
  })
})
