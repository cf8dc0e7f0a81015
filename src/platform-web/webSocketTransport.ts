/**
 * A dial-only `Transport` that carries each link over a WebSocket to a bridge, with one
 * `quorate.v1.Packet` per binary message. The URL names the node by its public key, and the bridge
 * looks up the address. The bridge is untrusted, so its messages are validated like a peer's.
 */
import * as Effect from "effect/Effect"
import { toHex } from "../base/bytes.ts"
import { getErrorMessage } from "../base/errorMessage.ts"
import { LIMITS } from "../base/limits.ts"
import type { Connection, ConnectionEvents, Packet, Signer } from "../base/ports.ts"
import type { Transport } from "../runtime/transport/Transport.ts"
import { decodePacket, encodePacket } from "../wire/frame.ts"
import { webCrypto } from "./webCrypto.ts"

export const makeWebSocketTransport = (bridge: URL, signer: Signer): Transport["Service"] => {
  const ticks = new EventTicks()
  return {
    dial: (_, events, key) => {
      // A later epoch could switch to plaintext links, on which the bridge can forge replies.
      if (key === undefined) return failToDial(bridge, events, "the group has plaintext links")
      const url = new URL(bridge)
      url.searchParams.set("node", toHex(key))
      try {
        return new WebSocketConnection(new WebSocket(url), events, ticks.onEvent)
      } catch (error) {
        // For example, a browser forbids `ws:` on a page that it loaded over HTTPS.
        return failToDial(bridge, events, getErrorMessage(error))
      }
    },
    listen: () =>
      Effect.fail({
        reason: "a browser cannot accept connections",
        hint: "run nodes with NodeGroup.layerMember"
      }),
    makeKey: () => signer,
    crypto: webCrypto,
    subscribeTicks: ticks.subscribe
  }
}

const failToDial = (bridge: URL, events: ConnectionEvents, reason: string): Connection => {
  queueMicrotask(() => events.onClose(`failed to open a WebSocket: ${reason}`))
  const ignore = (): void => {}
  return {
    remote: bridge.host,
    backlogBytes: 0,
    send: ignore,
    markAuthenticated: ignore,
    close: ignore
  }
}

/**
 * Runs the clients' periodic work on network events. A background tab may run an interval timer
 * only once per minute, and a node closes a link after `silenceMsMax` without a keepalive. Browsers
 * do not delay WebSocket events, and they delay a timer that such an event starts by about a second
 * at most. The node's keepalives therefore trigger the client's.
 */
class EventTicks {
  private readonly subscribers = new Set<() => void>()
  private timer: ReturnType<typeof setTimeout> | undefined

  readonly subscribe = (tick: () => void): (() => void) => {
    this.subscribers.add(tick)
    return () => {
      this.subscribers.delete(tick)
      if (this.subscribers.size > 0) return
      clearTimeout(this.timer)
      this.timer = undefined
    }
  }

  /**
   * Ticks now and once more after `redialMsMax`, unless that second tick is already pending. The
   * second tick records the time of any keepalive that the first sent, and redials a closed link.
   */
  readonly onEvent = (): void => {
    if (this.timer !== undefined || this.subscribers.size === 0) return
    this.timer = setTimeout(() => {
      this.timer = undefined
      this.tick()
    }, LIMITS.redialMsMax)
    this.tick()
  }

  private tick(): void {
    for (const tick of this.subscribers) tick()
  }
}

/** How often a connection checks whether its backlog is empty. A WebSocket has no drain event. */
const DRAIN_POLL_MS = 10

class WebSocketConnection implements Connection {
  readonly remote: string
  private readonly socket: WebSocket
  private readonly events: ConnectionEvents
  /** The packets that were sent before the socket opened. `backlogBytesMax` bounds them. */
  private readonly early: Array<Uint8Array<ArrayBuffer>> = []
  private drainTimer: ReturnType<typeof setTimeout> | undefined
  private isEnded = false

  constructor(socket: WebSocket, events: ConnectionEvents, onEvent: () => void) {
    this.socket = socket
    this.events = events
    this.remote = new URL(socket.url).host
    let wasOpen = false
    socket.binaryType = "arraybuffer"
    socket.onopen = () => {
      wasOpen = true
      for (const bytes of this.early.splice(0)) socket.send(bytes)
    }
    socket.onmessage = ({ data }) => {
      if (this.isEnded) return
      // The link enforces the size limits, because the browser has already buffered the message.
      const packet = data instanceof ArrayBuffer ? decodePacket(new Uint8Array(data)) : undefined
      if (packet === undefined) this.end("the bridge sent a malformed Packet message")
      else events.onPacket(packet)
      onEvent()
    }
    socket.onclose = ({ code, reason }) => {
      // Browsers hide the HTTP status of a failed upgrade from scripts.
      this.end(
        wasOpen
          ? `the bridge closed the connection: ${reason === "" ? `code ${code}` : reason}`
          : `failed to connect to the bridge at ${this.remote}; check its URL and allowed origins`
      )
      onEvent()
    }
  }

  get backlogBytes(): number {
    return this.early.reduce((sum, { length }) => sum + length, this.socket.bufferedAmount)
  }

  send(packet: Packet): void {
    const { socket } = this
    const bytes = encodePacket(packet) as Uint8Array<ArrayBuffer>
    if (socket.readyState === WebSocket.CONNECTING) this.early.push(bytes)
    else if (socket.readyState === WebSocket.OPEN) socket.send(bytes)
    if (this.backlogBytes >= LIMITS.backlogBytesMax) this.awaitDrain()
  }

  markAuthenticated(): void {}

  close(): void {
    this.socket.close()
  }

  private awaitDrain(): void {
    this.drainTimer ??= setTimeout(() => {
      this.drainTimer = undefined
      if (this.socket.readyState > WebSocket.OPEN) return
      if (this.backlogBytes > 0) this.awaitDrain()
      else this.events.onDrain()
    }, DRAIN_POLL_MS)
  }

  private end(reason: string): void {
    if (this.isEnded) return
    this.isEnded = true
    this.close()
    this.events.onClose(reason)
  }
}
