import { constants, type ServerHttp2Stream } from "node:http2"
import type { Limits } from "../../base/limits.ts"

/**
 * Requests outside links that have not arrived whole. Ordinary ones take milliseconds. So if there
 * are too many, or too many bytes of them, the one that began first is reset.
 */
export class PartialRequests {
  private readonly limits: Pick<Limits, "requestsArrivingMax" | "requestsArrivingBytesMax">
  /** The bytes that have arrived, by request. The one that began first comes first. */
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
    // Some may have come together with the headers.
    this.recordBytes(stream, stream.readableLength)
    // A listener for the data would take it from whoever reads the request.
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
