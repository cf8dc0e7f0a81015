/**
 * Moves packets between one WebSocket and one node. Either end may be hostile, so the relay bounds
 * what it holds: when `backlogBytesMax` is queued for one end, it stops reading from the other.
 */
import type { WebSocket } from "ws"
import { LIMITS } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import { decodePacket, encodePacket } from "../../wire/frame.ts"

/** The options of `ws` that bound the memory of an incoming message and of a closing socket. */
export const SOCKET_OPTIONS = {
  // A client splits larger bodies into fragments, so this leaves ample room for headers.
  maxPayload: 2 * LIMITS.fragmentBytes,
  // Each part of a message costs far more memory than its size if it is tiny.
  maxFragments: 256,
  maxBufferedChunks: 1_024,
  closeTimeout: LIMITS.shutdownMs,
  // Automatic pongs would ignore backpressure.
  autoPong: false,
  clientTracking: false
}

/** The header of each queued packet is a slice of Node's pool, and can keep 64 KiB alive. */
const QUEUED_PACKETS_MAX = 64

/** WebSocket close codes. @source RFC 6455, section 7.4.1, and the IANA registry */
const PROTOCOL_ERROR = 1002
const BAD_GATEWAY = 1014

export const relay = (page: WebSocket, dial: (events: ConnectionEvents) => Connection): void => {
  const { backlogBytesMax, silenceMsMax } = LIMITS
  let queuedPackets = 0
  const onWritten = (): void => {
    if (page.bufferedAmount > 0) return
    queuedPackets = 0
    node.setPaused?.(false)
  }
  const node = dial({
    onPacket: (packet) => {
      if (page.readyState !== page.OPEN) return
      page.send(encodePacket(packet), onWritten)
      const isFull = page.bufferedAmount >= backlogBytesMax
      if (isFull && node.setPaused === undefined) page.terminate()
      else if (isFull || ++queuedPackets >= QUEUED_PACKETS_MAX) node.setPaused?.(true)
    },
    onDrain: () => page.resume(),
    // The page reconnects when the connection closes.
    onGoAway: () => {},
    // The reason is withheld because it can describe the network behind the bridge.
    onClose: () => page.close(BAD_GATEWAY, "the node is unreachable or has disconnected")
  })
  // Only the two ends can tell when the handshake is complete, and each enforces its own limit.
  node.markAuthenticated()

  // A live page sends keepalives. A paused socket does not report that its peer has left, so this
  // timer also ends a connection to a node that has stopped reading.
  const silence = setTimeout(() => page.terminate(), silenceMsMax)
  page.on("message", (bytes: Buffer, isBinary) => {
    const packet = isBinary ? decodePacket(bytes) : undefined
    if (packet === undefined) return page.close(PROTOCOL_ERROR, "malformed Packet message")
    silence.refresh()
    node.send(packet)
    if (node.backlogBytes >= backlogBytesMax) page.pause()
  })
  page.on("ping", (bytes) => {
    // A queued pong counts as two bytes but occupies hundreds, so `backlogBytesMax` is too lax.
    if (page.bufferedAmount === 0) page.pong(bytes, false, onWritten)
  })
  // After an error, `ws` sends the reason to the page and closes the socket.
  page.on("error", () => {})
  page.on("close", () => {
    clearTimeout(silence)
    node.close()
  })
}
