/**
 * An on-path attacker between a client and its group. The attacker knows the victim's latest
 * session and signed request, as if the links were readable, and can delay the victim's messages.
 * The attacker's own clients then make calls in the victim's session.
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

/** The victim's outgoing messages wait for this promise. */
let passes: Promise<void> = Promise.resolve()
let opened = (): void => {}

/**
 * Delays all of the victim's messages until `release` is called. `called` resolves when the victim
 * next opens a session to make a call.
 */
export const holdMessages = () => {
  const { promise, resolve: release } = Promise.withResolvers<void>()
  passes = promise
  return { called: new Promise<void>((resolve) => (opened = resolve)), release }
}
/** Wraps the victim's transport so that the attacker can delay messages to `addresses`. */
export const delayTransport =
  (addresses: ReadonlyArray<string>) =>
  (transport: Transport["Service"]): Transport["Service"] => ({
    ...transport,
    dial: (address, events) => {
      const connection = transport.dial(address, events)
      if (!addresses.includes(address)) return connection
      const send = connection.send.bind(connection)
      const later = (packet: Packet): void => void passes.then(() => send(packet))
      // TLS writes several records as parts, which must not overtake the delayed packets.
      const sendParts = (parts: ReadonlyArray<Uint8Array>) => later({ frame: Buffer.concat(parts) })
      return Object.assign(connection, { send: later, sendParts }) satisfies Connection
    }
  })
