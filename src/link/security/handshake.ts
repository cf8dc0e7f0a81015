/**
 * The handshake that opens a link. It negotiates a version, authenticates both hosts and derives
 * session keys.
 *
 * The handshake follows SIGMA. Each hello carries the sender's host key and an ephemeral X25519
 * key, which provides forward secrecy. Each proof consists of a signature, which shows possession
 * of the host key, and a MAC, which binds that key to the shared secret. A proof covers both
 * hellos, so an on-path attacker cannot downgrade the negotiation. It also covers the sender's
 * role, so an attacker cannot reflect a proof back to its sender.
 *
 *     dialer                         acceptor
 *     hello              ->
 *                        <-          hello, proof
 *     proof              ->
 *
 * A plaintext handshake exchanges only the two hellos.
 *
 * @source Krawczyk 2003, SIGMA: the "SIGn-and-MAc" approach to authenticated Diffie-Hellman
 */
import { assert } from "../../base/assert.ts"
import { bytesEqual, NO_BYTES, timingSafeEqual, toHex } from "../../base/bytes.ts"
import { isSmallOrder } from "../../base/ed25519.ts"
import type { Crypto, KeyExchange, Signer } from "../../base/ports.ts"
import { LINK_VERSIONS } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import {
  decodeLinkHello,
  decodeLinkProof,
  encodeLinkHello,
  encodeLinkProof,
  type HandshakeParts,
  LINK_NONCE_BYTES,
  type LinkHello,
  type SecurityLevel
} from "../../wire/linkHello.ts"
import { FrameCipher } from "./frameCipher.ts"
import { deriveLinkKeys, encodeProofPreimage, hashTranscript, type LinkRole } from "./linkKeys.ts"

interface HandshakeOptions {
  /** Absent on a host without a key, which supports only plaintext links. */
  readonly crypto?: Crypto
  readonly signer?: Signer
  /** The supported link versions, in order of preference. */
  readonly versions?: ReadonlyArray<number>
}
export interface DialerOptions extends HandshakeOptions {
  readonly security: SecurityLevel
  /** The key that the acceptor must present. If it is absent, any key is accepted. */
  readonly expectedKey?: Uint8Array
}
export interface AcceptorOptions extends HandshakeOptions {
  readonly securityLevels: ReadonlyArray<SecurityLevel>
  /**
   * Decides whether a dialer may connect. Returns the reason for rejecting it, or `undefined` to
   * continue. At this point the dialer has not yet proved that it owns `hostKey`.
   */
  readonly allow: (hostKey: Uint8Array) => Goodbye | undefined
}

/** The result of a handshake. */
export interface LinkSession {
  readonly version: number
  readonly security: SecurityLevel
  /** Absent on a plaintext link. */
  readonly auth?: LinkAuth
}
export interface LinkAuth {
  /** The peer's authenticated host key. */
  readonly peerKey: Uint8Array
  /** The 32-byte transcript hash, which uniquely identifies the link. */
  readonly session: Uint8Array
  /** The ciphers for outgoing and incoming frames. */
  readonly sealer: FrameCipher
  readonly opener: FrameCipher
}

/** The caller transmits `send`. The handshake ends when a step contains `session` or `rejected`. */
export type HandshakeStep =
  | { readonly send?: HandshakeParts; readonly session?: LinkSession }
  | { readonly rejected: Goodbye }

export interface Handshake {
  /** Returns the dialer's hello, or `undefined` for an acceptor. */
  readonly start: () => HandshakeParts | undefined
  readonly receive: (parts: HandshakeParts) => HandshakeStep
}

/** Aborts a handshake. {@link guardHandshake} catches it, so it never leaves this file. */
class HandshakeRejection {
  readonly goodbye: Goodbye
  constructor(goodbye: Goodbye) {
    this.goodbye = goodbye
  }
}
const makeRejection = (code: Goodbye["code"], reason: string, hint: string): HandshakeRejection =>
  new HandshakeRejection({ code, detail: `${reason}; ${hint}` })

const rejectMalformed = (reason: string): HandshakeRejection =>
  makeRejection(
    "malformed",
    reason,
    "check that the peer runs Quorate and that no proxy modifies the traffic"
  )
const rejectVersion = (
  peerVersions: ReadonlyArray<number>,
  localVersions: ReadonlyArray<number>
): HandshakeRejection => {
  const [peer, local] = [peerVersions.join(", "), localVersions.join(", ")]
  const reason = `link version mismatch: the peer supports ${peer}, but this host supports ${local}`
  return makeRejection("unsupported_version", reason, "run the same Quorate version on both")
}
const rejectSecurityLevel = (
  peerLevel: SecurityLevel,
  localLevels: ReadonlyArray<SecurityLevel>
): HandshakeRejection => {
  // A host that has left its last group keeps listening until it shuts down.
  if (localLevels.length === 0)
    return makeRejection("not_ready", "this host is not serving any group", "try again later")
  const reason =
    `security mismatch: the remote peer uses ${peerLevel} links, but ` +
    `this host uses ${localLevels.join(" or ")}`
  return makeRejection(
    "unauthenticated",
    reason,
    'set "security" to the same value in both group files'
  )
}

/** Converts thrown rejections into steps, and rejects all input once the handshake has ended. */
const guardHandshake = (
  start: Handshake["start"],
  receive: (parts: HandshakeParts) => HandshakeStep
): Handshake => {
  let end: HandshakeStep | undefined
  return {
    start,
    receive: (parts) => {
      if (end !== undefined) return end
      try {
        const step = receive(parts)
        if ("session" in step) end = { rejected: rejectMalformed("duplicate handshake").goodbye }
        return step
      } catch (rejected) {
        if (!(rejected instanceof HandshakeRejection)) throw rejected
        return (end = { rejected: rejected.goodbye })
      }
    }
  }
}

export const makeDialerHandshake = (options: DialerOptions): Handshake => {
  const { security, expectedKey, versions = LINK_VERSIONS } = options
  const [version, ...others] = versions
  const local = makeSide("dialer", options, {
    version: version!,
    versions: others,
    security
  })
  const receive = (parts: HandshakeParts): HandshakeStep => {
    const peerHello = parseHello(parts)
    if (!versions.includes(peerHello.version)) throw rejectVersion([peerHello.version], versions)
    if (peerHello.security !== security) throw rejectSecurityLevel(peerHello.security, [security])
    if ((parts.proof === undefined) !== (security === "plaintext")) {
      throw rejectMalformed("missing or unexpected handshake proof")
    }
    const session = { version: peerHello.version, security }
    if (security === "plaintext") return { session }
    checkKey(peerHello.hostKey)
    if (expectedKey !== undefined && !bytesEqual(peerHello.hostKey, expectedKey)) {
      const [actual, expected] = [toShortHex(peerHello.hostKey), toShortHex(expectedKey)]
      const reason = `host key mismatch: this address has key ${actual}, expected ${expected}`
      const detail = `${reason}; check the node's address and key`
      throw new HandshakeRejection({ code: "unauthenticated", detail, groupFileDiffers: true })
    }
    const agreement = agreeOnKeys(options, local, peerHello, parts.hello!)
    agreement.check(parts.proof!)
    const proof = agreement.prove()
    return { send: { proof }, session: { ...session, auth: agreement.auth } }
  }
  return guardHandshake(() => ({ hello: local.hello }), receive)
}

export const makeAcceptorHandshake = (options: AcceptorOptions): Handshake => {
  let agreement: KeyAgreement | undefined
  let session: LinkSession | undefined
  const receive = (parts: HandshakeParts): HandshakeStep => {
    if (agreement !== undefined) {
      if (parts.hello !== undefined || parts.proof === undefined) {
        throw rejectMalformed("expected a handshake proof")
      }
      agreement.check(parts.proof)
      return { session: { ...session!, auth: agreement.auth } }
    }
    const peerHello = parseHello(parts)
    if (parts.proof !== undefined) throw rejectMalformed("unexpected handshake proof")
    const version = negotiateVersion(options.versions ?? LINK_VERSIONS, peerHello)
    const { security } = peerHello
    if (!options.securityLevels.includes(security))
      throw rejectSecurityLevel(security, options.securityLevels)
    if (security !== "plaintext") {
      checkKey(peerHello.hostKey)
      const goodbye = options.allow(peerHello.hostKey)
      if (goodbye !== undefined) throw new HandshakeRejection(goodbye)
    }
    session = { version, security }
    const local = makeSide("acceptor", options, { version, versions: [], security })
    if (security === "plaintext") return { send: { hello: local.hello }, session }
    agreement = agreeOnKeys(options, local, peerHello, parts.hello!)
    return { send: { hello: local.hello, proof: agreement.prove() } }
  }
  return guardHandshake(() => undefined, receive)
}

/** One side's encoded hello and ephemeral key pair. */
interface Side {
  readonly role: LinkRole
  readonly pair: KeyExchange | undefined
  readonly hello: Uint8Array
}
const makeSide = (
  role: LinkRole,
  options: HandshakeOptions,
  chosen: Pick<LinkHello, "version" | "versions" | "security">
): Side => {
  if (chosen.security === "plaintext") {
    const none = { hostKey: NO_BYTES, nonce: NO_BYTES, ephemeralKey: NO_BYTES }
    return { role, pair: undefined, hello: encodeLinkHello({ ...chosen, ...none }) }
  }
  const { crypto, signer } = requireKeys(options)
  const pair = crypto.makeKeyExchange()
  const hello = encodeLinkHello({
    ...chosen,
    hostKey: signer.publicKey,
    nonce: crypto.random(LINK_NONCE_BYTES),
    ephemeralKey: pair.publicKey
  })
  return { role, pair, hello }
}

const requireKeys = ({ crypto, signer }: HandshakeOptions) => {
  assert(crypto !== undefined && signer !== undefined, "encrypted links require a host key")
  return { crypto, signer }
}

/** The state of a handshake once both hellos are known. Use `auth` only after `check` passes. */
interface KeyAgreement {
  readonly auth: LinkAuth
  readonly prove: () => Uint8Array
  /** @throws HandshakeRejection unless the proof authenticates the peer */
  readonly check: (proof: Uint8Array) => void
}

const agreeOnKeys = (
  options: HandshakeOptions,
  { role, pair, hello }: Side,
  peerHello: LinkHello,
  peerHelloBytes: Uint8Array
): KeyAgreement => {
  const { crypto, signer } = requireKeys(options)
  const { hostKey: peerKey, ephemeralKey } = peerHello
  const reflected = bytesEqual(ephemeralKey, pair!.publicKey)
  const secret = reflected ? undefined : pair!.deriveSecret(ephemeralKey)
  if (secret === undefined || secret.every((byte) => byte === 0)) {
    throw makeRejection(
      "unauthenticated",
      "invalid ephemeral key",
      "the handshake may have been tampered with"
    )
  }
  const peerRole = role === "dialer" ? "acceptor" : "dialer"
  const [dialer, acceptor] = role === "dialer" ? [hello, peerHelloBytes] : [peerHelloBytes, hello]
  const session = hashTranscript({ dialer, acceptor })
  const keys = deriveLinkKeys(crypto, session, secret)
  const makeCipher = (sender: LinkRole): FrameCipher =>
    new FrameCipher(crypto.cipher(keys[sender].sealing))
  return {
    auth: {
      peerKey,
      session,
      sealer: makeCipher(role),
      opener: makeCipher(peerRole)
    },
    prove: () => {
      const preimage = encodeProofPreimage(session, role, signer.publicKey)
      const mac = crypto.hmac(keys[role].proof, preimage)
      return encodeLinkProof({ signature: signer.sign(preimage), mac })
    },
    check: (bytes) => {
      const proof = decodeLinkProof(bytes)
      if (proof === undefined) throw rejectMalformed("malformed handshake proof")
      const preimage = encodeProofPreimage(session, peerRole, peerKey)
      const hasSecret = timingSafeEqual(proof.mac, crypto.hmac(keys[peerRole].proof, preimage))
      if (hasSecret && crypto.verifySync(peerKey, preimage, proof.signature)) return
      const reason = `failed to authenticate the peer as host ${toShortHex(peerKey)}`
      const hint = "either a key file is wrong or the handshake was tampered with"
      throw makeRejection("unauthenticated", reason, hint)
    }
  }
}

const parseHello = ({ hello }: HandshakeParts): LinkHello => {
  const peerHello = hello && decodeLinkHello(hello)
  if (peerHello === undefined) throw rejectMalformed("missing or malformed hello")
  return peerHello
}

/** Returns the acceptor's most preferred version among those that the dialer supports. */
const negotiateVersion = (
  supported: ReadonlyArray<number>,
  { version, versions }: LinkHello
): number => {
  const offered = [version, ...versions]
  const chosen = supported.find((candidate) => offered.includes(candidate))
  if (chosen === undefined) throw rejectVersion(offered, supported)
  return chosen
}

const checkKey = (hostKey: Uint8Array): void => {
  if (!isSmallOrder(hostKey)) return
  throw makeRejection(
    "unauthenticated",
    "insecure host key: its signatures can be forged",
    "generate a new key for that host"
  )
}

const toShortHex = (key: Uint8Array): string => toHex(key.subarray(0, 8))
