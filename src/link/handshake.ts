/**
 * The exchange of hellos that opens a link. It negotiates a version, and decides whether the key
 * that the connection has authenticated is acceptable. It contains no cryptography: on an encrypted
 * link, it runs inside TLS (src/platform-node/http2/encryption.ts).
 *
 * Invariant: until this exchange has accepted the peer, a link sends only its hello or a goodbye.
 */
import { bytesEqual, toHex } from "../base/bytes.ts"
import { LINK_VERSIONS } from "../wire/channelHello.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type { LinkHello, SecurityLevel } from "../wire/linkHello.ts"

interface HandshakeOptions {
  /** The supported link versions, in order of preference. */
  readonly versions?: ReadonlyArray<number>
}
export interface DialerOptions extends HandshakeOptions {
  readonly security: SecurityLevel
  /** The key that the acceptor must present. If it is absent, any key is accepted. */
  readonly expectedKey?: Uint8Array | undefined
}
export interface AcceptorOptions extends HandshakeOptions {
  readonly securityLevels: ReadonlyArray<SecurityLevel>
  /** Returns the reason for rejecting an authenticated dialer, or `undefined` to admit it. */
  readonly allow: (hostKey: Uint8Array) => Goodbye | undefined
}

/** The result of a handshake. */
export interface LinkSession {
  readonly version: number
  /** The peer's authenticated host key. Absent on a plaintext link. */
  readonly peerKey: Uint8Array | undefined
}

export interface Handshake {
  /** The dialer's hello. An acceptor has none, and replies with the version that it has chosen. */
  readonly hello?: LinkHello
  /** Accepts or rejects the peer, given its hello and its authenticated key, if any. */
  readonly receive: (hello: LinkHello, peerKey: Uint8Array | undefined) => LinkSession | Goodbye
}

export const makeDialerHandshake = (options: DialerOptions): Handshake => {
  const { security, expectedKey, versions = LINK_VERSIONS } = options
  return {
    hello: { versions },
    receive: (hello, peerKey) => {
      const session = negotiate(versions, [security], hello, peerKey)
      if ("code" in session || peerKey === undefined) return session
      if (expectedKey === undefined || bytesEqual(peerKey, expectedKey)) return session
      const [actual, expected] = [toShortHex(peerKey), toShortHex(expectedKey)]
      const reason = `host key mismatch: this address has key ${actual}, expected ${expected}`
      const detail = `${reason}; check the node's address and key`
      return { code: "unauthenticated", detail, groupFileDiffers: true }
    }
  }
}

export const makeAcceptorHandshake = (options: AcceptorOptions): Handshake => ({
  receive: (hello, peerKey) => {
    const { versions = LINK_VERSIONS, securityLevels, allow } = options
    const session = negotiate(versions, securityLevels, hello, peerKey)
    if ("code" in session || peerKey === undefined) return session
    return allow(peerKey) ?? session
  }
})

const negotiate = (
  versions: ReadonlyArray<number>,
  levels: ReadonlyArray<SecurityLevel>,
  hello: LinkHello,
  peerKey: Uint8Array | undefined
): LinkSession | Goodbye => {
  const version = versions.find((candidate) => hello.versions.includes(candidate))
  if (version === undefined) {
    const [peer, local] = [hello.versions.join(", "), versions.join(", ")]
    const detail =
      `link version mismatch: the peer supports ${peer}, but this host supports ${local}; ` +
      "run the same Quorate version on both"
    return { code: "unsupported_version", detail }
  }
  const level = peerKey === undefined ? "plaintext" : "encrypted"
  return levels.includes(level) ? { version, peerKey } : rejectSecurityLevel(level, levels)
}

export const rejectSecurityLevel = (
  peerLevel: SecurityLevel,
  localLevels: ReadonlyArray<SecurityLevel>
): Goodbye => {
  // A host that has left its last group keeps listening until it shuts down.
  if (localLevels.length === 0)
    return { code: "not_ready", detail: "this host is not serving any group; try again later" }
  const reason =
    `security mismatch: the remote peer uses ${peerLevel} links, but ` +
    `this host uses ${localLevels.join(" or ")}`
  const hint = 'set "security" to the same value in both group files'
  return { code: "unauthenticated", detail: `${reason}; ${hint}` }
}

const toShortHex = (key: Uint8Array): string => toHex(key.subarray(0, 8))
