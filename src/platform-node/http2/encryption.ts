/**
 * Runs TLS 1.3 inside a `Connection`, so that it reaches from host to host through any proxy. The
 * outer connection's packets carry the TLS stream, which carries the link's packets.
 *
 * Both hosts present a self-signed certificate for their own key. TLS proves only that the peer
 * holds that key. src/link/handshake.ts decides whether the key is acceptable.
 *
 * Invariants:
 * - `peerKey` is set before the first packet is delivered, or never.
 * - Until the link has accepted that key, OpenSSL parses only a few kilobytes from the peer, and
 *   only one kind of certificate (certificateFilter.ts).
 * - Afterward, it processes only a few kilobytes that are not packets, and so escape flow control.
 *
 * See section 16 of docs/reference/wire-protocol.md, and docs/decisions/0017-identity.md.
 */
import { constants } from "node:crypto"
import { Duplex } from "node:stream"
import { createSecureContext, type SecureContext, TLSSocket } from "node:tls"
import { sumLengths } from "../../base/bytes.ts"
import { isSmallOrder } from "../../base/ed25519.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Limits } from "../../base/limits.ts"
import type {
  Connection,
  ConnectionEvents,
  Encryption,
  Packet,
  Signer,
  UnaryEndpoints
} from "../../base/ports.ts"
import { isTlsRecord } from "../../wire/frame.ts"
import { makeCertificate } from "../keys/certificate.ts"
import { exportRawKey } from "../keys/nodeKeys.ts"
import { CertificateFilter, RECORD_HEADER_BYTES, TAG_BYTES } from "./certificateFilter.ts"
import { startTlsClient } from "./dialer.ts"
import { FrameStream } from "./frameStream.ts"

const ALPN = "quorate/1"

/** The bytes that a peer may send before its key is accepted. A handshake takes about 2,000. */
const HANDSHAKE_BYTES_MAX = 3_072

/**
 * The total size of a peer's TLS messages that are not application data. OpenSSL answers every key
 * update, so a peer could otherwise keep it busy, and fill the backlog with the answers.
 */
const CONTROL_BYTES_MAX = 4_096
/** The bytes that OpenSSL may process between two checks of that limit. */
const SLICE_BYTES = 32_768

interface HostTls {
  readonly limits: Limits
  readonly secureContext: SecureContext
  readonly onProtocolError: (remote: string, problem: string) => void
}

/** Implements `Transport.makeEncryption`. */
export const makeEncryption = (
  limits: Limits,
  signer: Signer,
  onProtocolError: HostTls["onProtocolError"]
): Encryption | string => {
  const secureContext = makeContext(signer)
  if (typeof secureContext === "string") return secureContext
  const host = { limits, secureContext, onProtocolError }
  return {
    dial: (events, open) => TlsConnection.dial(host, events, open),
    accept: (outer, accept) => TlsConnection.accept(host, outer, accept)
  }
}

const makeContext = (signer: Signer): SecureContext | string => {
  if (signer.exportPrivateKey === undefined)
    return "TLS needs the private key, but the signer has no exportPrivateKey function"
  try {
    return createSecureContext({
      key: signer.exportPrivateKey(),
      cert: makeCertificate(signer),
      // No authority vouches for a certificate. OpenSSL still verifies that the peer holds its key.
      ca: [],
      minVersion: "TLSv1.3",
      sigalgs: "ed25519",
      // The default list would let a stranger choose an expensive finite-field group.
      ecdhCurve: selectGroups(),
      // A ticket then only names a session, and we keep none, so every connection proves its key.
      secureOptions: constants.SSL_OP_NO_TICKET
    })
  } catch (error) {
    return `TLS cannot use the signer's private key: ${getErrorMessage(error)}`
  }
}

/** OpenSSL has the post-quantum group only since version 3.5, and so does Node.js since 24.5. */
const selectGroups = (): string => {
  const ecdhCurve = "X25519MLKEM768:X25519"
  try {
    createSecureContext({ ecdhCurve, ca: [] })
    return ecdhCurve
  } catch {
    return "X25519"
  }
}

interface TlsSession {
  /** The TLS stream, as it crosses the outer connection. */
  readonly records: Duplex
  readonly socket: TLSSocket
  readonly filter: CertificateFilter
  readonly packets: FrameStream
}

/**
 * A link's side of a connection that may be encrypted. If the peer's first packet is not TLS, all
 * of its packets pass through without a `peerKey`, and the link decides whether to accept that.
 */
class TlsConnection implements Connection {
  peerKey: Uint8Array | undefined
  private readonly host: HostTls
  private outer!: Connection
  private events!: ConnectionEvents
  /** An acceptor creates it when the first record arrives. */
  private tls: TlsSession | undefined
  private isPlaintext: boolean | undefined
  /** The number of bytes that the peer may still send before its key is accepted. */
  private allowance = HANDSHAKE_BYTES_MAX
  private readonly counter = new RecordCounter()
  /** Whether the link has stopped reading. OpenSSL would discard the records that still arrive. */
  private isClosing = false
  private isEnded = false

  private constructor(host: HostTls) {
    this.host = host
  }

  static dial(host: HostTls, ...[events, open]: Parameters<Encryption["dial"]>): Connection {
    const connection = new TlsConnection(host)
    connection.events = events
    connection.outer = open(connection.outerEvents)
    connection.startTls({ isServer: false })
    return connection
  }

  static accept(
    host: HostTls,
    ...[outer, accept]: Parameters<Encryption["accept"]>
  ): ConnectionEvents {
    const connection = new TlsConnection(host)
    connection.outer = outer
    connection.events = accept(connection)
    return connection.outerEvents
  }

  get remote(): string {
    return this.outer.remote
  }
  get unary(): UnaryEndpoints | undefined {
    return this.outer.unary
  }
  get backlogBytes(): number {
    return this.outer.backlogBytes + (this.tls?.packets.backlogBytes ?? 0)
  }

  send(packet: Packet): void {
    const target = this.tls?.packets ?? this.outer
    target.send(packet)
  }

  sendParts(parts: ReadonlyArray<Uint8Array>): void {
    sendParts(this.tls?.packets ?? this.outer, parts)
  }

  markAuthenticated(): void {
    this.allowance = Number.POSITIVE_INFINITY
    this.outer.markAuthenticated()
    this.tls?.packets.markAuthenticated()
  }

  close(): void {
    this.isClosing = true
    // During the handshake, TLS would never flush its packets.
    if (this.peerKey === undefined) this.outer.close()
    else this.tls!.packets.close()
  }

  private readonly onDrain = (): void => {
    if (this.backlogBytes === 0 && !this.isEnded) this.events.onDrain()
  }

  private readonly outerEvents: ConnectionEvents = {
    onPacket: (packet, release) => {
      if (this.isClosing) return
      this.isPlaintext ??= !isTlsRecord(packet.frame)
      if (this.isPlaintext) this.events.onPacket(packet, release)
      else this.receiveRecords(packet.frame, release)
    },
    onDrain: this.onDrain,
    onGoAway: (why) => this.events.onGoAway(why),
    // TLS may not have delivered the last records yet, and they may contain a goodbye.
    onClose: (reason) =>
      void setImmediate(() => {
        if (this.counter.isInsideRecord && !this.isClosing)
          this.fail(`truncated TLS record: ${reason}`)
        else this.end(reason)
      })
  }

  private receiveRecords(bytes: Uint8Array, release: (() => void) | undefined): void {
    this.allowance -= bytes.length
    if (this.allowance < 0)
      return this.fail(`the TLS handshake is too large (limit: ${HANDSHAKE_BYTES_MAX} bytes)`)
    const { records, filter } = this.tls ?? this.startTls({ isServer: true })
    if (filter.isDone) this.decrypt(bytes)
    else {
      const problem = filter.receive(bytes, (checked) => this.decrypt(checked))
      if (problem !== undefined) return this.fail(problem)
    }
    // OpenSSL has copied the bytes, unless they are still queued.
    if (records.readableLength === 0) release?.()
  }

  private decrypt(bytes: Uint8Array): void {
    const { records, socket } = this.tls!
    for (let at = 0; at < bytes.length && !this.isClosing; at += SLICE_BYTES) {
      const slice = bytes.length <= SLICE_BYTES ? bytes : bytes.subarray(at, at + SLICE_BYTES)
      this.counter.add(slice)
      records.push(slice)
      const isProcessed = records.readableLength === 0 && !this.isClosing
      if (isProcessed && this.counter.contentBytes - socket.bytesRead > CONTROL_BYTES_MAX)
        this.fail("too many TLS key updates, session tickets or padding bytes")
    }
  }

  private sendRecords(parts: ReadonlyArray<Uint8Array>): void {
    const { batchBytesMax } = this.host.limits
    if (sumLengths(parts) <= batchBytesMax) return sendParts(this.outer, parts)
    // TLS joins the frames that were waiting, so one write can exceed the limit of a packet.
    const bytes = Buffer.concat(parts)
    for (let at = 0; at < bytes.length; at += batchBytesMax)
      this.outer.send({ frame: bytes.subarray(at, at + batchBytesMax) })
  }

  private startTls({ isServer }: { readonly isServer: boolean }): TlsSession {
    const { limits, secureContext } = this.host
    const records = new Duplex({
      read: () => {},
      // The link applies backpressure, because `backlogBytes` includes the outer connection's.
      writev: (chunks, done) => {
        this.sendRecords(chunks.map(({ chunk }) => chunk))
        done()
      },
      final: (done) => {
        this.outer.close()
        done()
      }
    })
    const options = { secureContext, ALPNProtocols: [ALPN], rejectUnauthorized: false }
    const socket = isServer
      ? new TLSSocket(records, { ...options, isServer, requestCert: true })
      : startTlsClient(records, options)
    socket.once("secure", () => {
      const key = getPeerKey(socket)
      if (typeof key === "string") this.fail(key)
      else this.peerKey = key
    })
    // A server socket that no `tls.Server` owns emits no `error` for a forged record. It emits only
    // this undocumented event, which test/system/tlsAttacks.test.ts checks on each Node.js version.
    for (const event of ["error", "_tlsError"])
      socket.on(event, (error: Error) => this.fail(describeTlsError(error)))
    const packets = new FrameStream(socket, {
      isServer: false,
      remote: this.remote,
      limits,
      onProtocolError: (reason) => this.fail(reason)
    })
    packets.events = {
      ...this.events,
      onPacket: (packet, release) => {
        if (this.peerKey !== undefined && !this.isEnded) this.events.onPacket(packet, release)
      },
      onDrain: this.onDrain,
      onClose: (reason) => this.end(reason)
    }
    const filter = new CertificateFilter(socket, isServer ? "CLIENT" : "SERVER")
    return (this.tls = { records, socket, filter, packets })
  }

  private fail(problem: string): void {
    if (!this.isEnded) this.host.onProtocolError(this.remote, problem)
    this.end(problem)
  }

  private end(reason: string): void {
    if (this.isEnded) return
    this.isEnded = this.isClosing = true
    this.tls?.records.destroy()
    this.outer.close()
    this.events.onClose(reason)
  }
}

const sendParts = (connection: Connection, parts: ReadonlyArray<Uint8Array>): void => {
  if (parts.length === 1) connection.send({ frame: parts[0]! })
  else if (connection.sendParts === undefined) connection.send({ frame: Buffer.concat(parts) })
  else connection.sendParts(parts)
}

/** Returns the key that a finished handshake has authenticated, or why there is none. */
const getPeerKey = (socket: TLSSocket): Uint8Array | string => {
  if (socket.alpnProtocol !== ALPN) return `the peer did not select the TLS protocol ${ALPN}`
  const key = socket.getPeerX509Certificate()?.publicKey
  if (key?.asymmetricKeyType !== "ed25519") return "the peer presented no host key"
  const raw = exportRawKey(key)
  // OpenSSL accepts signatures for such a key, which anyone can produce.
  return isSmallOrder(raw) ? "insecure host key: it has a small order, so anyone can use it" : raw
}

const NO_GROUP = "the peer supports neither X25519MLKEM768 nor X25519"
const NO_PRIVATE_KEY = "the peer does not hold the private key of its certificate"
const TLS_ERROR_MESSAGES: Readonly<Record<string, string>> = {
  ERR_SSL_UNSUPPORTED_PROTOCOL: "the peer does not support TLS 1.3",
  ERR_SSL_NO_SUITABLE_KEY_SHARE: NO_GROUP,
  // Bun's BoringSSL reports this code instead.
  ERR_SSL_NO_SHARED_GROUP: NO_GROUP,
  ERR_SSL_NO_APPLICATION_PROTOCOL: `the peer does not support the TLS protocol ${ALPN}`,
  ERR_SSL_BAD_SIGNATURE: NO_PRIVATE_KEY,
  // OpenSSL 3.5 reports this code first.
  ERR_SSL_PROVIDER_SIGNATURE_FAILURE: NO_PRIVATE_KEY,
  ERR_SSL_DECRYPTION_FAILED_OR_BAD_RECORD_MAC:
    "a TLS record was forged, replayed or damaged; check the network between the hosts"
}

const describeTlsError = (error: Error & { code?: string; reason?: string }): string =>
  TLS_ERROR_MESSAGES[error.code ?? ""] ?? `TLS failed: ${error.reason ?? error.message}`

/** The content type and the authentication tag of an encrypted record. */
const RECORD_TRAILER_BYTES = 1 + TAG_BYTES

/** Follows the records of a TLS stream, which Node.js does not expose. */
class RecordCounter {
  /** The size of the complete records' contents. Each record counts as at least one byte. */
  contentBytes = 0
  private headerBytes = 0
  /** The length of the current record, once its header is complete, and its missing part. */
  private length = 0
  private missingBytes = 0

  get isInsideRecord(): boolean {
    return this.headerBytes > 0
  }

  add(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
      if (this.headerBytes < RECORD_HEADER_BYTES) {
        // The length is in the last two bytes.
        this.length = this.missingBytes = ((this.length << 8) | bytes[at++]!) & 0xffff
        if (++this.headerBytes < RECORD_HEADER_BYTES) continue
      }
      const skipped = Math.min(this.missingBytes, bytes.length - at)
      at += skipped
      this.missingBytes -= skipped
      if (this.missingBytes > 0) return
      this.headerBytes = 0
      this.contentBytes += Math.max(1, this.length - RECORD_TRAILER_BYTES)
    }
  }
}
