/** The gzip compression of standard clients' messages. */
import { Code, ConnectError } from "@connectrpc/connect"
import type { Compression } from "@connectrpc/connect/protocol"
import { compressionGzip } from "@connectrpc/connect-node"
import type { Limits } from "../../base/limits.ts"

/**
 * Returns Connect's gzip, restricted to one message at a time in each direction. An unauthenticated
 * client can send many small requests that each expand a thousandfold. In parallel, they would
 * exhaust memory and occupy the thread pool that also syncs the write-ahead log.
 */
export const makeGzip = (
  limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">
): Compression => {
  const [compressInTurn, decompressInTurn] = [makeSerialQueue(), makeSerialQueue()]
  const queued = { count: 0, bytes: 0 }
  return {
    name: compressionGzip.name,
    // Each pending call has at most one reply in this queue, so the limits on calls bound it.
    compress: (bytes) => compressInTurn(() => compressionGzip.compress(bytes)),
    decompress: async (bytes, readMaxBytes) => {
      const isFull =
        queued.count >= limits.requestsArrivingMax ||
        queued.bytes + bytes.length > limits.requestsArrivingBytesMax
      if (isFull) throw new ConnectError("too many compressed requests", Code.ResourceExhausted)
      queued.count++
      queued.bytes += bytes.length
      try {
        return await decompressInTurn(() => compressionGzip.decompress(bytes, readMaxBytes))
      } finally {
        queued.count--
        queued.bytes -= bytes.length
      }
    }
  }
}

const makeSerialQueue = () => {
  let last: Promise<void> = Promise.resolve()
  const ignore = (): void => {}
  return <A>(task: () => Promise<A>): Promise<A> => {
    const result = last.then(task)
    last = result.then(ignore, ignore)
    return result
  }
}
