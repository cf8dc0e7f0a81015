import { IncomingMessage } from "node:http"
import { constants, type ServerHttp2Stream } from "node:http2"
import type { Limits } from "../../base/limits.ts"

type RequestBody = ServerHttp2Stream | IncomingMessage

/**
 * Bounds the number and total size of requests whose bodies are still arriving, as a defense
 * against slow senders. A normal request arrives within milliseconds, so the oldest request is
 * reset whenever a limit is exceeded. The long-lived streams between Quorate hosts are not counted.
 */
export class PartialRequests {
  private readonly limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">
  /** The number of bytes received for each request, oldest request first. */
  private readonly requests = new Map<RequestBody, number>()
  private bytes = 0

  constructor(limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">) {
    this.limits = limits
  }

  add(stream: RequestBody): void {
    if (!hasBody(stream)) return
    if (this.requests.size >= this.limits.requestsArrivingMax) this.resetOldest()
    this.requests.set(stream, 0)
    for (const event of ["end", "close"]) stream.once(event, () => this.delete(stream))
    // Part of the body may have arrived with the headers.
    this.recordBytes(stream, stream.readableLength)
    // Intercept `push`, because a "data" listener would consume the body before its reader starts.
    const push = stream.push.bind(stream)
    stream.push = (chunk: Uint8Array | null, encoding) => {
      if (chunk !== null) this.recordBytes(stream, chunk.length)
      return push(chunk, encoding)
    }
  }

  private recordBytes(stream: RequestBody, bytes: number): void {
    const before = this.requests.get(stream)
    if (before === undefined) return
    this.requests.set(stream, before + bytes)
    this.bytes += bytes
    while (this.bytes > this.limits.requestsArrivingBytesMax) this.resetOldest()
  }

  private resetOldest(): void {
    const [first] = this.requests.keys()
    this.delete(first!)
    // HTTP/1.1 cannot reset a request without closing its connection.
    if (first instanceof IncomingMessage) first.socket.destroy()
    else first!.close(constants.NGHTTP2_ENHANCE_YOUR_CALM)
  }

  private delete(stream: RequestBody): void {
    this.bytes -= this.requests.get(stream) ?? 0
    this.requests.delete(stream)
  }
}

const hasBody = (stream: RequestBody): boolean => {
  if (!(stream instanceof IncomingMessage)) return !stream.endAfterHeaders
  const { "content-length": length = "0", "transfer-encoding": encoding } = stream.headers
  return length !== "0" || encoding !== undefined
}
