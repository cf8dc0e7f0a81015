/**
 * Somebody between a client and its group. She knows the client's last session and signed request,
 * as if she could read its links, and delays what it sends. Her own clients then call in its place.
 */
import { toHex } from "../../../src/base/bytes.ts"
import type { Connection, Packet } from "../../../src/base/ports.ts"
import { ClientKey } from "../../../src/client/clientKey.ts"
import type { Transport } from "../../../src/runtime/transport/Transport.ts"
import type { LaneKey } from "../../../src/wire/messages/laneKey.ts"
import type { Request } from "../../../src/wire/messages/message.ts"
import { type Key, makeKey } from "./attackedGroup.ts"

export const victim = makeKey("victim")
export const thief = makeKey("thief")

let seen: { readonly name: LaneKey; readonly nonce: Uint8Array }
let signed: Request
const { createSession, attachProof } = ClientKey.prototype
const hasPublicKey = ({ publicKey }: ClientKey, key: Key): boolean =>
  toHex(publicKey) === key.publicKey

ClientKey.prototype.createSession = function (openedMs) {
  const nonces: Map<LaneKey, Uint8Array> = this["nonces"]
  if (hasPublicKey(this, thief)) {
    nonces.set(seen.name, seen.nonce)
    return seen.name
  }
  const name = createSession.call(this, openedMs)
  if (hasPublicKey(this, victim)) {
    seen = { name, nonce: nonces.get(name)! }
    opened()
  }
  return name
}
ClientKey.prototype.attachProof = function (request) {
  if (hasPublicKey(this, thief)) return signed
  const proven = attachProof.call(this, request)
  if (hasPublicKey(this, victim)) signed = proven
  return proven
}

/** What the victim sends waits for it. */
let passes: Promise<void> = Promise.resolve()
let opened = (): void => {}

/**
 * Delays all that the victim sends until `release`. `called` comes when it makes its next call in a
 * new session.
 */
export const holdMessages = () => {
  const { promise, resolve: release } = Promise.withResolvers<void>()
  passes = promise
  return { called: new Promise<void>((resolve) => (opened = resolve)), release }
}
/** Wraps the victim's transport. She is on the way to these addresses. */
export const delayTransport =
  (addresses: ReadonlyArray<string>) =>
  (transport: Transport["Service"]): Transport["Service"] => ({
    ...transport,
    dial: (address, events) => {
      const connection = transport.dial(address, events)
      if (!addresses.includes(address)) return connection
      const send = connection.send.bind(connection)
      const later = (packet: Packet): void => void passes.then(() => send(packet))
      return Object.assign(connection, { send: later }) satisfies Connection
    }
  })
