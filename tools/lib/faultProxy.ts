/**
 * A TCP proxy that injects network faults: latency, bandwidth limits, resets at any byte, half-open
 * connections, bit flips, stalls and refused connections. Each connection's faults are derived from
 * the proxy's seed. A test can also inject a fault into all open connections at any time.
 */
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net"
import { Prng } from "../../src/base/prng.ts"

/** The faults in one direction of a connection. Byte offsets count from the start of the stream. */
export interface StreamFaults {
  readonly delayMs?: number
  /** The bandwidth limit. */
  readonly bytesPerMs?: number
  /** Silently drops all bytes from this offset on, which leaves the connection half-open. */
  readonly swallowAfter?: number
  /** Resets both sides of the connection after this many bytes. */
  readonly resetAfter?: number
  /** Flips one bit in the byte at this offset. */
  readonly flipAt?: number
}

/** `up` is the direction from the dialer to the target, and `down` is the reverse. */
export interface ConnectionFaults {
  readonly up?: StreamFaults
  readonly down?: StreamFaults
}
type Direction = keyof ConnectionFaults

/** How the proxy handles new connections. `swallow` accepts them and drops all their bytes. */
export type Admission = "pass" | "swallow" | "reset"

export interface ProxyOptions {
  /** The `host:port` to forward connections to. */
  readonly target: string
  readonly seed?: number
  /** Chooses a connection's faults. Connections are numbered from 1. Default: no faults. */
  readonly draw?: (random: Prng, connection: number) => ConnectionFaults
}

const NONE: ConnectionFaults = {}
/** The maximum number of queued bytes per direction before the proxy applies backpressure. */
const WAITING_BYTES_MAX = 262_144

export class FaultProxy {
  admission: Admission = "pass"
  draw: (random: Prng, connection: number) => ConnectionFaults
  /** The number of accepted connections. */
  accepted = 0
  private readonly random: Prng
  private readonly target: string
  private readonly server: Server
  private readonly tunnels = new Set<Tunnel>()
  /** The connections that were accepted in `swallow` mode and never reach the target. */
  private readonly sinks = new Set<Socket>()
  private paused = false

  private constructor({ target, seed = 1, draw = () => NONE }: ProxyOptions) {
    this.target = target
    this.random = new Prng(seed)
    this.draw = draw
    this.server = createServer({ allowHalfOpen: true }, (near) => this.accept(near))
  }

  static open(options: ProxyOptions): Promise<FaultProxy> {
    const proxy = new FaultProxy(options)
    return new Promise((opened, failed) => {
      proxy.server.once("error", failed)
      proxy.server.listen(0, "127.0.0.1", () => opened(proxy))
    })
  }

  /** The address at which the proxy listens, `host:port`. */
  get address(): string {
    return `127.0.0.1:${(this.server.address() as AddressInfo).port}`
  }

  /** The number of open connections. */
  get connections(): number {
    return this.tunnels.size + this.sinks.size
  }

  /** The number of bytes received on the open connections, in both directions. */
  get bytes(): number {
    let sum = 0
    for (const { up, down } of this.tunnels) sum += up.bytesReceived + down.bytesReceived
    return sum
  }

  /** Closes all connections, either with a reset or gracefully. */
  cut(mode: "reset" | "end" = "reset"): void {
    for (const tunnel of [...this.tunnels]) {
      if (mode === "reset") tunnel.reset()
      else tunnel.end()
    }
    for (const socket of this.sinks) resetNow(socket)
  }

  /** Silently drops all further bytes on open connections, by default in both directions. */
  swallow(...directions: ReadonlyArray<Direction>): void {
    const affected = directions.length === 0 ? (["up", "down"] as const) : directions
    for (const tunnel of this.tunnels) for (const direction of affected) tunnel[direction].swallow()
  }

  /** Stops reading until {@link resume} is called, so that the senders' buffers fill up. */
  pause(): void {
    this.paused = true
    for (const tunnel of this.tunnels) tunnel.pause()
  }

  resume(): void {
    this.paused = false
    for (const tunnel of this.tunnels) tunnel.resume()
  }

  /** Closes all connections and releases the port. */
  close(): Promise<void> {
    return new Promise((closed) => {
      this.server.close(() => closed())
      this.cut()
    })
  }

  private accept(near: Socket): void {
    near.on("error", () => {})
    const faults = this.draw(this.random, ++this.accepted)
    if (this.admission === "reset") {
      near.resetAndDestroy()
      return
    }
    if (this.admission === "swallow") {
      this.sinks.add(near.resume())
      near.once("close", () => this.sinks.delete(near))
      return
    }
    const tunnel = new Tunnel(near, this.target, faults, () => this.tunnels.delete(tunnel))
    this.tunnels.add(tunnel)
    if (this.paused) tunnel.pause()
  }
}

/**
 * Closes a socket with a TCP reset if possible. libuv cannot reset a socket whose writing side has
 * been ended, and Node.js would then never close the socket, so that case uses a plain destroy.
 */
const resetNow = (socket: Socket): void => {
  if (socket.writableEnded) socket.destroy()
  else socket.resetAndDestroy()
}

/** One proxied connection. The `near` socket leads to the dialer, and `far` to the target. */
class Tunnel {
  readonly up: Pipe
  readonly down: Pipe
  private readonly sockets: ReadonlyArray<Socket>
  private readonly onClosed: () => void

  constructor(near: Socket, target: string, faults: ConnectionFaults, onClosed: () => void) {
    const at = target.lastIndexOf(":")
    const [host, port] = [target.slice(0, at), Number(target.slice(at + 1))]
    const far = connect({ host, port, allowHalfOpen: true })
    this.sockets = [near, far]
    this.onClosed = onClosed
    this.up = new Pipe(near, far, faults.up ?? {}, () => this.reset())
    this.down = new Pipe(far, near, faults.down ?? {}, () => this.reset())
    for (const [socket, pipe] of [
      [near, this.up],
      [far, this.down]
    ] as const) {
      socket.setNoDelay(true)
      socket.on("error", () => {})
      socket.once("close", (failed) => {
        // A failure is normally passed on as a reset. If this direction is dropping its bytes, the
        // failure is dropped as well, so that the opposite endpoint stays half-open.
        if (failed && !pipe.swallowing) this.reset()
        if (this.sockets.every(({ destroyed }) => destroyed)) this.reset()
      })
    }
  }

  reset(): void {
    this.up.stop()
    this.down.stop()
    for (const socket of this.sockets) if (!socket.destroyed) resetNow(socket)
    this.onClosed()
  }

  end(): void {
    this.up.end()
    this.down.end()
  }

  pause(): void {
    this.up.hold(true)
    this.down.hold(true)
  }

  resume(): void {
    this.up.hold(false)
    this.down.hold(false)
  }
}

interface QueuedChunk {
  /** `undefined` marks the end of the stream, at which the connection is closed or reset. */
  readonly bytes: Uint8Array | undefined
  readonly dueMs: number
}

/** One direction of a connection. */
class Pipe {
  /** The number of bytes received, including those that were dropped. */
  bytesReceived = 0
  swallowing = false
  private readonly from: Socket
  private readonly to: Socket
  private readonly faults: StreamFaults
  private readonly reset: () => void
  private readonly waiting: Array<QueuedChunk> = []
  private waitingBytes = 0
  private timer: ReturnType<typeof setTimeout> | undefined
  /** The time at which the emulated link finishes transmitting all queued bytes. */
  private freeMs = 0
  /** Whether {@link FaultProxy.pause} is in effect. */
  private held = false
  /** Whether the write buffer of the `to` socket is full. */
  private full = false

  constructor(from: Socket, to: Socket, faults: StreamFaults, reset: () => void) {
    this.from = from
    this.to = to
    this.faults = faults
    this.reset = reset
    from.on("data", (bytes: Uint8Array) => this.receive(bytes))
    from.once("end", () => this.queue(undefined))
    to.on("drain", () => this.updateBackpressure((this.full = false)))
  }

  stop(): void {
    clearTimeout(this.timer)
    this.waiting.length = 0
    this.swallowing = true
  }

  swallow(): void {
    this.swallowing = true
  }

  end(): void {
    this.swallowing = true
    this.to.end()
  }

  hold(held: boolean): void {
    this.held = held
    this.updateBackpressure(this.full)
  }

  private updateBackpressure(full: boolean): void {
    if (this.held || full || this.waitingBytes > WAITING_BYTES_MAX) this.from.pause()
    else this.from.resume()
  }

  private receive(bytes: Uint8Array): void {
    const { swallowAfter = Infinity, resetAfter = Infinity, flipAt = Infinity } = this.faults
    const start = this.bytesReceived
    this.bytesReceived += bytes.length
    if (this.swallowing) return
    if (flipAt >= start && flipAt < this.bytesReceived) bytes[flipAt - start]! ^= 1 << (flipAt & 7)
    const passed = Math.min(bytes.length, swallowAfter - start, resetAfter - start)
    if (passed > 0) this.queue(passed < bytes.length ? bytes.subarray(0, passed) : bytes)
    if (this.bytesReceived >= resetAfter) this.resetSoon()
    if (this.bytesReceived > swallowAfter) this.swallowing = true
  }

  /** Resets the connection once all earlier bytes have been forwarded. */
  private resetSoon(): void {
    this.swallowing = true
    if (this.waiting.length > 0) this.waiting.push({ bytes: undefined, dueMs: this.freeMs })
    else this.to.write("", () => this.reset())
  }

  private queue(bytes: Uint8Array | undefined): void {
    const { delayMs = 0, bytesPerMs } = this.faults
    if (bytes === undefined && this.swallowing) return
    // The delay can drop to zero while earlier bytes are queued. New bytes must then queue behind
    // them, because TCP never reorders bytes.
    const isImmediate = delayMs === 0 && bytesPerMs === undefined && this.waiting.length === 0
    if (isImmediate) return this.forward(bytes)
    const nowMs = performance.now()
    const dueMs = Math.max(nowMs + delayMs, this.freeMs)
    this.freeMs = bytesPerMs === undefined ? dueMs : dueMs + (bytes?.length ?? 0) / bytesPerMs
    this.waiting.push({ bytes, dueMs })
    this.waitingBytes += bytes?.length ?? 0
    this.updateBackpressure(this.full)
    this.arm()
  }

  private arm(): void {
    const next = this.waiting[0]
    if (next === undefined || this.timer !== undefined) return
    this.timer = setTimeout(
      () => {
        this.timer = undefined
        this.forwardDueChunks()
      },
      Math.max(0, next.dueMs - performance.now())
    )
  }

  private forwardDueChunks(): void {
    const nowMs = performance.now()
    for (let next = this.waiting[0]; next !== undefined; next = this.waiting[0]) {
      if (next.dueMs > nowMs + 0.5) break
      this.waiting.shift()
      this.waitingBytes -= next.bytes?.length ?? 0
      this.forward(next.bytes)
    }
    this.updateBackpressure(this.full)
    this.arm()
  }

  private forward(bytes: Uint8Array | undefined): void {
    if (bytes === undefined && this.bytesReceived >= (this.faults.resetAfter ?? Infinity)) {
      this.to.write("", () => this.reset())
    } else if (bytes === undefined) this.to.end()
    else if (!this.to.write(bytes)) this.updateBackpressure((this.full = true))
  }
}
