/**
 * Keeps every certificate except a host's fixed template away from OpenSSL.
 *
 * OpenSSL parses and verifies whatever a peer presents, before any callback of ours can run. A
 * crafted chain then takes 100 ms, and so does one certificate of 400 bytes that defines its own
 * elliptic curve, so no limit on bytes is enough. TLS 1.3 encrypts certificates, and this filter
 * therefore decrypts a copy of the peer's first records. It only ever refuses them: OpenSSL still
 * decrypts and authenticates everything itself.
 *
 * This is sound only while both read the same records. If a client offers early data, OpenSSL skips
 * the records that it cannot decrypt, so the filter must refuse all of those.
 *
 * @source RFC 8446, sections 4.4.2, 5 and 7
 */
import { type CipherGCMTypes, createDecipheriv, createHmac } from "node:crypto"
import type { TLSSocket } from "node:tls"
import { isHostCertificate } from "../keys/certificate.ts"

/** The content type, the version and the length of a record. */
export const RECORD_HEADER_BYTES = 5
export const TAG_BYTES = 16
const RECORD = { changeCipherSpec: 20, alert: 21, handshake: 22 } as const
/** Each record costs a decryption, however short it is. A certificate is in the first seven. */
const RECORDS_MAX = 16

/** The type and the length of a handshake message. */
const MESSAGE_HEADER_BYTES = 4
const MESSAGE = { encryptedExtensions: 8, certificate: 11, certificateRequest: 13 } as const
/** In a `Certificate` message, an empty context and two lengths precede the first certificate. */
const CERTIFICATE_OFFSET = 7

const SUITES: Readonly<Record<string, readonly [cipher: string, keyBytes: number, hash: string]>> =
  {
    TLS_AES_128_GCM_SHA256: ["aes-128-gcm", 16, "sha256"],
    TLS_AES_256_GCM_SHA384: ["aes-256-gcm", 32, "sha384"],
    TLS_CHACHA20_POLY1305_SHA256: ["chacha20-poly1305", 32, "sha256"]
  }

export class CertificateFilter {
  /** Whether the peer's certificate has passed, after which no record needs to be checked. */
  isDone = false
  private readonly socket: TLSSocket
  /** The peer's handshake traffic secret, once the hellos have been exchanged. */
  private secret: Buffer | undefined
  private sequence = 0
  private recordCount = 0
  /** The incomplete record and the incomplete message. The handshake's size limit bounds them. */
  private records = Buffer.alloc(0)
  private messages = Buffer.alloc(0)

  constructor(socket: TLSSocket, peer: "CLIENT" | "SERVER") {
    this.socket = socket
    socket.on("keylog", (line) => {
      const [label, , secret] = String(line).trim().split(" ")
      if (label === `${peer}_HANDSHAKE_TRAFFIC_SECRET`) this.secret = Buffer.from(secret!, "hex")
    })
  }

  /** Calls `pass` with the bytes that OpenSSL may process. Returns why it refuses the others. */
  receive(bytes: Uint8Array, pass: (bytes: Uint8Array) => void): string | undefined {
    this.records = Buffer.concat([this.records, bytes])
    while (this.records.length >= RECORD_HEADER_BYTES && !this.isDone) {
      const end = RECORD_HEADER_BYTES + this.records.readUInt16BE(3)
      if (this.records.length < end) return undefined
      const record = this.records.subarray(0, end)
      this.records = this.records.subarray(end)
      const problem = this.checkRecord(record)
      if (problem !== undefined) return problem
      // A hello produces the secret for the next record.
      pass(record)
    }
    if (this.isDone && this.records.length > 0) pass(this.records)
    return undefined
  }

  private checkRecord(record: Buffer): string | undefined {
    if (++this.recordCount > RECORDS_MAX) return "the TLS handshake has too many records"
    const [type] = record
    if (type === RECORD.changeCipherSpec || type === RECORD.alert) return undefined
    if (type === RECORD.handshake && this.secret === undefined) return undefined
    const content = this.decrypt(record)
    if (content === undefined) return "a record of the TLS handshake cannot be decrypted"
    // The content's type follows it, and may be followed by zeros.
    const end = content.findLastIndex((byte) => byte !== 0)
    // OpenSSL treats a record without a content type as one that it cannot decrypt.
    if (end <= 0) return "a record of the TLS handshake is empty"
    if (content[end] !== RECORD.handshake) return undefined
    this.messages = Buffer.concat([this.messages, content.subarray(0, end)])
    return this.checkMessages()
  }

  private checkMessages(): string | undefined {
    while (this.messages.length >= MESSAGE_HEADER_BYTES) {
      const [type] = this.messages
      const end = MESSAGE_HEADER_BYTES + this.messages.readUIntBE(1, 3)
      if (this.messages.length < end) return undefined
      const body = this.messages.subarray(MESSAGE_HEADER_BYTES, end)
      this.messages = this.messages.subarray(end)
      if (type === MESSAGE.encryptedExtensions || type === MESSAGE.certificateRequest) continue
      if (type !== MESSAGE.certificate || body.length < CERTIFICATE_OFFSET)
        return "the peer presented no certificate, and TLS sessions are never resumed"
      // Only the length of the certificate's empty list of extensions may follow it.
      const certificate = body.subarray(CERTIFICATE_OFFSET, -2)
      const isAlone = body[0] === 0 && body.readUIntBE(4, 3) === certificate.length
      this.isDone = isAlone && isHostCertificate(certificate)
      return this.isDone ? undefined : "the peer must present only the certificate of a host key"
    }
    return undefined
  }

  private decrypt(record: Buffer): Buffer | undefined {
    const { secret } = this
    if (secret === undefined) return undefined
    try {
      const [cipher, keyBytes, hash] = SUITES[this.socket.getCipher().standardName]!
      const nonce = expandLabel(hash, secret, "iv", 12)
      nonce.writeUInt16BE(nonce.readUInt16BE(10) ^ this.sequence++, 10)
      const key = expandLabel(hash, secret, "key", keyBytes)
      const decipher = createDecipheriv(cipher as CipherGCMTypes, key, nonce, {
        authTagLength: TAG_BYTES
      })
      decipher.setAAD(record.subarray(0, RECORD_HEADER_BYTES))
      decipher.setAuthTag(record.subarray(-TAG_BYTES))
      const content = decipher.update(record.subarray(RECORD_HEADER_BYTES, -TAG_BYTES))
      decipher.final()
      return content
    } catch {
      return undefined
    }
  }
}

/** `HKDF-Expand-Label` with an empty context, for at most one block of output. */
export const expandLabel = (hash: string, secret: Buffer, name: string, length: number): Buffer => {
  const label = Buffer.from(`tls13 ${name}`)
  const info = Buffer.of(0, length, label.length, ...label, 0, 1)
  return createHmac(hash, secret).update(info).digest().subarray(0, length)
}
