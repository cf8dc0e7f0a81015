import { constants, type ServerHttp2Stream } from "node:http2"
import type { Limits } from "../../base/limits.ts"

/**
 * Bounds the number and total size of requests whose bodies are still arriving, as a defense
 * against slow senders. A normal request arrives within milliseconds, so the oldest request is
 * reset whenever a limit is exceeded. The long-lived streams between Quorate hosts are not counted.
 */
export class PartialRequests {
  private readonly limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">
  /** The number of bytes received for each request, oldest request first. */
  private readonly requests = new Map<ServerHttp2Stream, number>()
  private bytes = 0

  constructor(limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">) {
    this.limits = limits
  }

  add(stream: ServerHttp2Stream): void {
    if (stream.endAfterHeaders) return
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

  private recordBytes(stream: ServerHttp2Stream, bytes: number): void {
    const before = this.requests.get(stream)
    if (before === undefined) return
    this.requests.set(stream, before + bytes)
    this.bytes += bytes
    while (this.bytes > this.limits.requestsArrivingBytesMax) this.resetOldest()
  }

  private resetOldest(): void {
    const [first] = this.requests.keys()
    this.delete(first!)
    first!.close(constants.NGHTTP2_ENHANCE_YOUR_CALM)
  }

  private delete(stream: ServerHttp2Stream): void {
    this.bytes -= this.requests.get(stream) ?? 0
    this.requests.delete(stream)
  }
}
