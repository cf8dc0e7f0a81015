/**
 * The first bytes of an encrypted link, for attackers who replay them and so do no cryptographic
 * work. This file follows the wire protocol and imports nothing from src.
 */
import { Duplex } from "node:stream"
import { connect } from "node:tls"

/** The bytes of the Connect prefix, and of the tag and the length of a `Packet`'s field. */
const PREFIX_BYTES = 8

/** Wraps 128 to 16,383 bytes of a TLS stream in a `Packet` message. */
export const wrapRecords = (records: Uint8Array): Buffer => {
  const { length } = records
  const prefix = Buffer.of(0, 0, 0, 0, 0, 0x0a, 0x80 | (length & 0x7f), length >> 7)
  prefix.writeUInt32BE(3 + length, 1)
  return Buffer.concat([prefix, records])
}

/** A valid ClientHello, which costs a node a key exchange and a signature. */
export const CLIENT_HELLO = wrapRecords(
  await new Promise<Buffer>((write) =>
    connect({ socket: new Duplex({ read: () => {}, write }), ALPNProtocols: ["quorate/1"] })
  )
)

/**
 * Returns whether a reply starts with the ServerHello of a hybrid key exchange. An alert,
 * a goodbye and a HelloRetryRequest are all far shorter.
 */
export const isServerHello = (reply: Buffer): boolean =>
  reply[PREFIX_BYTES] === 0x16 && reply.readUInt16BE(PREFIX_BYTES + 3) > 1_000
