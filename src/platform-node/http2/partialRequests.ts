/**
 * Bounds the memory and the time that a caller without a link can take by sending a request slowly
 * or by not reading its reply. A normal transfer ends within milliseconds, so the oldest transfer
 * is reset whenever a limit is exceeded.
 */
import { IncomingMessage, type ServerResponse } from "node:http"
import { constants, type Http2ServerResponse, type ServerHttp2Stream } from "node:http2"
import type { Writable } from "node:stream"
import type { Limits } from "../../base/limits.ts"

/**
 * The maximum size of a health or reflection request, before and after decompression. A larger
 * request receives `resource_exhausted`. A node buffers at most four times this size for such a
 * request or for a call that it rejects, and discards the rest.
 */
export const SMALL_REQUEST_BYTES_MAX = 4_096

type Request = ServerHttp2Stream | IncomingMessage

/** Called for every `DISCARD_BYTES` of a body that are discarded. Returns false to reset it. */
type DiscardListener = () => boolean
const DISCARD_BYTES = 32_768
/** The memory that a chunk occupies, however few bytes it contains. */
const CHUNK_BYTES_MIN = 256
/** The memory that the objects of a call occupy while its reply is unread. */
const CALL_BYTES = 16_384

export class PartialRequests {
  private readonly limits: Limits
  private readonly requests: Transfers
  private readonly replies: Transfers

  constructor(limits: Limits) {
    const { requestsArrivingMax, requestsArrivingBytesMax, requestTimeoutMs } = limits
    this.limits = limits
    this.requests = new Transfers(requestsArrivingMax, requestsArrivingBytesMax, requestTimeoutMs)
    // One turn can answer thousands of calls, so only their size limits the replies.
    this.replies = new Transfers(Infinity, limits.repliesUnreadBytesMax, requestTimeoutMs)
  }

  /** Limits a call that the node will serve, until its body has arrived. */
  add(request: Request, onDiscard: DiscardListener): void {
    if (!hasBody(request)) return
    const { batchBytesMax } = this.limits
    this.limitBody(request, batchBytesMax + SMALL_REQUEST_BYTES_MAX, onDiscard)
    request.once("end", () => this.release(request))
  }

  /**
   * Limits a request that any host may send, until the caller has received the reply. Its reader
   * must reject a message that exceeds `SMALL_REQUEST_BYTES_MAX`, since the body may be truncated.
   */
  addSmall(request: Request, onDiscard: DiscardListener): void {
    if (request instanceof IncomingMessage) {
      if (!hasBody(request)) return
      // An HTTP/1.1 connection has only one reply at a time.
      request.once("end", () => this.release(request))
    }
    // A reflection stream contains many messages.
    this.limitBody(request, 4 * SMALL_REQUEST_BYTES_MAX, onDiscard)
  }

  /** Stops limiting a request whose body has arrived. */
  release(request: Request): void {
    this.requests.delete(request)
  }

  /** Limits a response whenever some of it is waiting for the caller to read. */
  addReply(response: Http2ServerResponse | ServerResponse): void {
    const request = "stream" in response ? response.stream : response.req
    const output = response as Writable
    const [write, end] = [output.write.bind(output), output.end.bind(output)]
    let [unread, isClosed] = [0, false]
    const charge = (bytes: number): void => {
      if (!isClosed) this.replies.charge(request, bytes + (unread === 0 ? CALL_BYTES : 0))
      unread += bytes
    }
    // Connect always calls this overload.
    output.write = ((chunk: Uint8Array, encoding: BufferEncoding, done: WriteCallback) => {
      charge(chunk.length)
      return write(chunk, encoding, (error) => {
        // The caller is reading, so the timeout restarts for the remaining bytes.
        const remaining = unread - chunk.length
        this.replies.delete(request)
        unread = 0
        if (remaining > 0) charge(remaining)
        done(error)
      })
    }) as Writable["write"]
    output.end = () => {
      // Even the end of an HTTP/2 response waits for flow control.
      charge(1)
      return end()
    }
    output.once("close", () => {
      isClosed = true
      this.replies.delete(request)
    })
  }

  /**
   * Discards the part of a body that exceeds `bytesMax`. The reader has rejected the request by
   * then, and a reset would keep its error from the caller.
   */
  private limitBody(request: Request, bytesMax: number, onDiscard: DiscardListener): void {
    // Part of the body may have arrived with the headers.
    let bytes = request.readableLength
    let cost = bytes
    let discarded = 0
    request.once("close", () => this.release(request))
    this.requests.charge(request, cost)
    // Intercept `push`, because a "data" listener would consume the body before its reader starts.
    const push = request.push.bind(request)
    request.push = (chunk: Uint8Array | null) => {
      if (chunk === null) return push(null)
      // Copy, because a chunk is a view that would keep the socket's whole read buffer alive.
      const kept = new Uint8Array(chunk.subarray(0, Math.max(0, bytesMax - bytes)))
      bytes += kept.length
      const units = Math.floor(discarded / DISCARD_BYTES)
      discarded += chunk.length - kept.length
      // One oversized request must not use up its client's whole limit.
      if (discarded >= (units + 1) * DISCARD_BYTES && this.requests.has(request))
        if (discarded > this.limits.batchBytesMax || !onDiscard()) this.requests.reset(request)
      // A request that has been reset can still receive the chunks that were already read.
      if (kept.length > 0 && this.requests.has(request)) {
        const chunkCost = Math.max(kept.length, CHUNK_BYTES_MIN)
        cost += chunkCost
        if (cost > 2 * bytesMax) this.requests.reset(request)
        else this.requests.charge(request, chunkCost)
      }
      return push(kept)
    }
  }
}

type WriteCallback = (error?: Error | null) => void

/** A table of unfinished transfers, which resets the oldest transfer at each of its limits. */
class Transfers {
  private readonly countMax: number
  private readonly bytesMax: number
  private readonly timeoutMs: number
  /** The transfers, oldest first. */
  private readonly entries = new Map<Request, { bytes: number; readonly timer: NodeJS.Timeout }>()
  private bytes = 0

  constructor(countMax: number, bytesMax: number, timeoutMs: number) {
    this.countMax = countMax
    this.bytesMax = bytesMax
    this.timeoutMs = timeoutMs
  }

  has(request: Request): boolean {
    return this.entries.has(request)
  }

  /** Adds bytes to a transfer, and starts its timeout if it is new. */
  charge(request: Request, bytes: number): void {
    const entry = this.entries.get(request) ?? {
      bytes: 0,
      timer: setTimeout(() => this.reset(request), this.timeoutMs).unref()
    }
    this.entries.set(request, entry)
    entry.bytes += bytes
    this.bytes += bytes
    while (this.entries.size > this.countMax || this.bytes > this.bytesMax)
      this.reset(this.entries.keys().next().value!)
  }

  reset(request: Request): void {
    this.delete(request)
    // HTTP/1.1 cannot reset a request without closing its connection.
    if (request instanceof IncomingMessage) request.socket?.destroy()
    else request.close(constants.NGHTTP2_ENHANCE_YOUR_CALM)
  }

  delete(request: Request): void {
    const entry = this.entries.get(request)
    if (entry === undefined) return
    clearTimeout(entry.timer)
    this.bytes -= entry.bytes
    this.entries.delete(request)
  }
}

const hasBody = (request: Request): boolean => {
  if (!(request instanceof IncomingMessage)) return !request.endAfterHeaders
  const { "content-length": length = "0", "transfer-encoding": encoding } = request.headers
  return length !== "0" || encoding !== undefined
}
