/**
 * A majority echo on bare node:http2, as an upper bound for the benchmarks that use HTTP/2. The
 * client opens one stream per node and writes to it once per event loop turn. A frame consists of
 * the payload length, the call ID and the payload.
 */
import { type ClientHttp2Stream, createServer, connect as dial } from "node:http2"
import type { Client, ClusterBench, ClusterSettings } from "../harness/types.ts"

const HEADER_BYTES = 8
const WINDOW_BYTES = 4 * 1024 * 1024
const HTTP2 = { settings: { initialWindowSize: WINDOW_BYTES } }

export const raw: ClusterBench = {
  kind: "cluster",
  description: "Majority echo on bare node:http2, as an upper bound for HTTP/2",
  transports: ["http2"],
  nodes: 3,
  inflight: 64,
  payloadBytes: 16,
  node: (settings, id) => serve(settings.addresses[id - 1]!),
  client: (settings) => connect(settings)
}

/** Splits a byte stream into frames, buffering an incomplete frame until the next chunk. */
class FrameSplitter {
  private rest: Buffer = Buffer.alloc(0)
  private readonly onFrame: (frame: Buffer, start: number, end: number) => void

  constructor(onFrame: (frame: Buffer, start: number, end: number) => void) {
    this.onFrame = onFrame
  }

  take(chunk: Buffer): void {
    const bytes = this.rest.length === 0 ? chunk : Buffer.concat([this.rest, chunk])
    let start = 0
    while (bytes.length - start >= HEADER_BYTES) {
      const end = start + HEADER_BYTES + bytes.readUInt32BE(start)
      if (end > bytes.length) break
      this.onFrame(bytes, start, end)
      start = end
    }
    this.rest = bytes.subarray(start)
  }
}

/** Coalesces all writes of an event loop turn into one buffer. */
class TurnWriter {
  private buffer = Buffer.allocUnsafe(16_384)
  private length = 0
  private readonly write: (bytes: Buffer) => void

  constructor(write: (bytes: Buffer) => void) {
    this.write = write
  }

  /** Reserves space, which the caller must fill before the next reservation or flush. */
  reserve(bytes: number): { readonly buffer: Buffer; readonly at: number } {
    if (this.length === 0) setImmediate(() => this.flush())
    else if (this.length + bytes > this.buffer.length) this.grow(bytes)
    if (bytes > this.buffer.length) this.grow(bytes)
    const at = this.length
    this.length += bytes
    return { buffer: this.buffer, at }
  }

  private grow(bytes: number): void {
    const larger = Buffer.allocUnsafe(2 * (this.buffer.length + bytes))
    this.buffer.copy(larger, 0, 0, this.length)
    this.buffer = larger
  }

  private flush(): void {
    const bytes = Buffer.allocUnsafe(this.length)
    this.buffer.copy(bytes, 0, 0, this.length)
    this.length = 0
    this.write(bytes)
  }
}

const serve = async (address: string): Promise<void> => {
  const { hostname, port } = new URL(`http://${address}`)
  const server = createServer(HTTP2)
  server.on("session", (session) => session.setLocalWindowSize(WINDOW_BYTES))
  server.on("stream", (stream) => {
    stream.respond({ ":status": 200 })
    const out = new TurnWriter((bytes) => stream.write(bytes))
    const frames = new FrameSplitter((from, start, end) => {
      const { buffer, at } = out.reserve(end - start)
      from.copy(buffer, at, start, end)
    })
    stream.on("data", (chunk: Buffer) => frames.take(chunk))
    stream.on("error", () => {})
  })
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject).listen(Number(port), hostname, resolve)
  })
}

interface Call {
  echoes: number
  readonly done: (failed: boolean) => void
}

const connect = async ({ addresses, payloadBytes }: ClusterSettings): Promise<Client> => {
  const needed = Math.floor(addresses.length / 2) + 1
  const payload = Buffer.alloc(payloadBytes, 1)
  const calls = new Map<number, Call>()
  let lastCallId = 0
  const echoed = (frame: Buffer, start: number): void => {
    const id = frame.readUInt32BE(start + 4)
    const call = calls.get(id)
    if (call === undefined || ++call.echoes < needed) return
    calls.delete(id)
    call.done(false)
  }
  const writers = await Promise.all(addresses.map((address) => open(address, echoed)))
  return {
    operation: (done) => {
      lastCallId = (lastCallId + 1) >>> 0
      calls.set(lastCallId, { echoes: 0, done })
      for (const out of writers) {
        const { buffer, at } = out.reserve(HEADER_BYTES + payloadBytes)
        buffer.writeUInt32BE(payloadBytes, at)
        buffer.writeUInt32BE(lastCallId, at + 4)
        payload.copy(buffer, at + HEADER_BYTES)
      }
    },
    close: async () => {}
  }
}

const open = async (
  address: string,
  echoed: (frame: Buffer, start: number) => void
): Promise<TurnWriter> => {
  const session = dial(`http://${address}`, HTTP2)
  const stream = await new Promise<ClientHttp2Stream>((resolve, reject) => {
    session.once("error", reject).once("connect", () => {
      session.setLocalWindowSize(WINDOW_BYTES)
      const opened = session.request({ ":method": "POST" }, { endStream: false })
      opened.once("error", reject).once("response", () => resolve(opened))
    })
  })
  const frames = new FrameSplitter((frame, start) => echoed(frame, start))
  stream.on("data", (chunk: Buffer) => frames.take(chunk))
  return new TurnWriter((bytes) => stream.write(bytes))
}
