import { gzipSync } from "node:zlib"
import { Code } from "@connectrpc/connect"
import { expect, it } from "vitest"
import { LIMITS } from "../../base/limits.ts"
import { makeGzip } from "./gzip.ts"

const message = new Uint8Array(gzipSync("hello"))

it.each([{ requestsArrivingMax: 2 }, { requestsArrivingBytesMax: 2 * message.length }])(
  "makeGzip rejects a message while its queue is at %o",
  async (limits) => {
    const { decompress } = makeGzip({ ...LIMITS, ...limits })
    const queued = [decompress(message, 1), decompress(message, 5)]
    await expect(decompress(message, 5)).rejects.toMatchObject({ code: Code.ResourceExhausted })
    const results = await Promise.allSettled(queued)
    expect(results.map(({ status }) => status)).toEqual(["rejected", "fulfilled"])
    expect(await decompress(message, 5)).toHaveLength(5)
  }
)
