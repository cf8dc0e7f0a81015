/**
 * The handshake of a link. Two hosts prove their keys to each other and agree on a secret: SIGMA,
 * an ephemeral X25519 exchange that each side signs.
 *
 *     dialer                         acceptor
 *     hello              ->
 *                        <-          hello, proof      (plaintext: hello, and both are done)
 *     proof, done        ->
 *                                    done
 *
 * @source Krawczyk 2003, SIGMA: the "SIGn-and-MAc" approach to authenticated Diffie-Hellman
 */
import { assert } from "../../base/assert.ts"
import { bytesEqual, hexOf, NO_BYTES, secretsEqual } from "../../base/bytes.ts"
import { isSmallOrder } from "../../base/ed25519.ts"
import type { Crypto, Exchange, Signer } from "../../base/ports.ts"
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
  type LinkStrength
} from "../../wire/linkHello.ts"
import { Sealing } from "./frameCipher.ts"
import { type LinkRole, linkKeys, proofPreimage, sessionOf } from "./linkKeys.ts"

interface Common {
  /** Absent for a host without a key, which has plaintext links only. */
  readonly suite?: Crypto
  readonly signer?: Signer
  /** Versions that this host speaks, the preferred one first. */
  readonly versions?: ReadonlyArray<number>
}
export interface DialerOptions extends Common {
  readonly strength: LinkStrength
  /** The key of the host to reach. Absent: any host may answer. */
  readonly expected?: Uint8Array
}
export interface AcceptorOptions extends Common {
  readonly strengths: ReadonlyArray<LinkStrength>
  /** Returns a goodbye to refuse a host, before it has proven its key. */
  readonly allow: (hostKey: Uint8Array) => Goodbye | undefined
}

/** The result of a handshake. */
export interface LinkSession {
  readonly version: number
  readonly strength: LinkStrength
  /** Absent on a plaintext link. */
  readonly proven?: Proven
}
export interface Proven {
  /** The host key of the peer. */
  readonly peerKey: Uint8Array
  /** 32 bytes that name the link. */
  readonly session: Uint8Array
  /** A secret of both hosts for use outside the link, 32 bytes. */
  readonly exporter: Uint8Array
  /** For the frames that this side sends, and for those that it receives. */
  readonly sealer: Sealing
  readonly opener: Sealing
}

/** Send `send`. With `session` the handshake is done; with `refused` it has failed for good. */
export type HandshakeStep =
  | { readonly send?: HandshakeParts; readonly session?: LinkSession }
  | { readonly refused: Goodbye }

export interface Handshake {
  /** The first messages of a dialer. An acceptor waits. */
  readonly start: () => HandshakeParts | undefined
  readonly take: (parts: HandshakeParts) => HandshakeStep
}

/** Thrown within this file to end a handshake. */
class Refusal {
  readonly goodbye: Goodbye
  constructor(goodbye: Goodbye) {
    this.goodbye = goodbye
  }
}
const refusal = (code: Goodbye["code"], what: string, remedy: string): Refusal =>
  new Refusal({ code, detail: `${what}: ${remedy}` })

const malformed = (what: string): Refusal =>
  refusal("malformed", what, "it does not speak Quorate, or bytes were changed on the way")
const wrongVersion = (theirs: ReadonlyArray<number>, ours: ReadonlyArray<number>): Refusal => {
  const [they, we] = [theirs.join(", "), ours.join(", ")]
  const what = `the other side speaks link version ${they}, this one ${we}`
  return refusal("unsupported_version", what, "run one version of Quorate on both")
}
const wrongStrength = (theirs: LinkStrength, ours: ReadonlyArray<LinkStrength>): Refusal => {
  // A member that has left its group still listens until it stops.
  if (ours.length === 0) return refusal("not_ready", "this host has no group now", "try again")
  const what = `the other side wants its link ${theirs}, this one ${ours.join(" or ")}`
  return refusal("unauthenticated", what, 'write the same "links" in both group files')
}

/** Nothing revives a handshake that has failed. */
const guarded = (
  start: Handshake["start"],
  take: (parts: HandshakeParts) => HandshakeStep
): Handshake => {
  let end: HandshakeStep | undefined
  return {
    start,
    take: (parts) => {
      if (end !== undefined) return end
      try {
        const step = take(parts)
        if ("session" in step) end = { refused: malformed("a second handshake").goodbye }
        return step
      } catch (refused) {
        if (!(refused instanceof Refusal)) throw refused
        return (end = { refused: refused.goodbye })
      }
    }
  }
}

export const dialerHandshake = (options: DialerOptions): Handshake => {
  const { strength, expected, versions = LINK_VERSIONS } = options
  const [version, ...others] = versions
  const own = makeSide("dialer", options, { version: version!, versions: others, strength })
  const take = (parts: HandshakeParts): HandshakeStep => {
    const theirs = helloIn(parts)
    if (!versions.includes(theirs.version)) throw wrongVersion([theirs.version], versions)
    if (theirs.strength !== strength) throw wrongStrength(theirs.strength, [strength])
    if ((parts.proof === undefined) !== (strength === "plaintext")) {
      throw malformed("a missing or unexpected proof")
    }
    const session = { version: theirs.version, strength }
    if (strength === "plaintext") return { session }
    checkKey(theirs.hostKey)
    if (expected !== undefined && !bytesEqual(theirs.hostKey, expected)) {
      const [here, there] = [short(theirs.hostKey), short(expected)]
      const what = `the host at this address has key ${here}, not ${there}`
      const remedy = "check its address and key in the group file"
      throw refusal("unauthenticated", what, remedy)
    }
    const exchanged = exchange(options, own, theirs, parts.hello!)
    exchanged.check(parts.proof!)
    const proof = exchanged.prove()
    return { send: { proof }, session: { ...session, proven: exchanged.proven } }
  }
  return guarded(() => ({ hello: own.hello }), take)
}

export const acceptorHandshake = (options: AcceptorOptions): Handshake => {
  let exchanged: Exchanged | undefined
  let session: LinkSession | undefined
  const take = (parts: HandshakeParts): HandshakeStep => {
    if (exchanged !== undefined) {
      if (parts.hello !== undefined || parts.proof === undefined) {
        throw malformed("another message than the proof")
      }
      exchanged.check(parts.proof)
      return { session: { ...session!, proven: exchanged.proven } }
    }
    const theirs = helloIn(parts)
    if (parts.proof !== undefined) throw malformed("an unexpected proof")
    const version = choose(options.versions ?? LINK_VERSIONS, theirs)
    const { strength } = theirs
    if (!options.strengths.includes(strength)) throw wrongStrength(strength, options.strengths)
    if (strength !== "plaintext") {
      checkKey(theirs.hostKey)
      const no = options.allow(theirs.hostKey)
      if (no !== undefined) throw new Refusal(no)
    }
    session = { version, strength }
    const own = makeSide("acceptor", options, { version, versions: [], strength })
    if (strength === "plaintext") return { send: { hello: own.hello }, session }
    exchanged = exchange(options, own, theirs, parts.hello!)
    return { send: { hello: own.hello, proof: exchanged.prove() } }
  }
  return guarded(() => undefined, take)
}

/** One side's hello, with the key pair that it made for this link. */
interface Side {
  readonly role: LinkRole
  readonly pair: Exchange | undefined
  readonly hello: Uint8Array
}
const makeSide = (
  role: LinkRole,
  options: Common,
  chosen: Pick<LinkHello, "version" | "versions" | "strength">
): Side => {
  if (chosen.strength === "plaintext") {
    const none = { hostKey: NO_BYTES, nonce: NO_BYTES, ephemeralKey: NO_BYTES }
    return { role, pair: undefined, hello: encodeLinkHello({ ...chosen, ...none }) }
  }
  const { suite, signer } = keyed(options)
  const pair = suite.makeExchange()
  const hello = encodeLinkHello({
    ...chosen,
    hostKey: signer.publicKey,
    nonce: suite.random(LINK_NONCE_BYTES),
    ephemeralKey: pair.publicKey
  })
  return { role, pair, hello }
}

const keyed = ({ suite, signer }: Common) => {
  assert(suite !== undefined && signer !== undefined, "a host without a key has plaintext links")
  return { suite, signer }
}

/** Both hellos are known: each side can prove its key. */
interface Exchanged {
  readonly proven: Proven
  readonly prove: () => Uint8Array
  /** Throws a refusal unless the proof shows that the peer has its key. */
  readonly check: (proof: Uint8Array) => void
}

const exchange = (
  options: Common,
  { role, pair, hello }: Side,
  theirs: LinkHello,
  theirBytes: Uint8Array
): Exchanged => {
  const { suite, signer } = keyed(options)
  const { hostKey: peerKey, ephemeralKey } = theirs
  const reflected = bytesEqual(ephemeralKey, pair!.publicKey)
  const secret = reflected ? undefined : pair!.agree(ephemeralKey)
  if (secret === undefined || secret.every((byte) => byte === 0)) {
    throw refusal("unauthenticated", "its ephemeral key is invalid", "somebody changes this link")
  }
  const peerRole = role === "dialer" ? "acceptor" : "dialer"
  const [dialer, acceptor] = role === "dialer" ? [hello, theirBytes] : [theirBytes, hello]
  const session = sessionOf({ dialer, acceptor })
  const keys = linkKeys(suite, session, secret)
  const sealing = (of: LinkRole): Sealing => new Sealing(suite.cipher(keys[of].sealing))
  return {
    proven: {
      peerKey,
      session,
      exporter: keys.exporter,
      sealer: sealing(role),
      opener: sealing(peerRole)
    },
    prove: () => {
      const preimage = proofPreimage(session, role, signer.publicKey)
      const mac = suite.hmac(keys[role].proof, preimage)
      return encodeLinkProof({ signature: signer.sign(preimage), mac })
    },
    check: (bytes) => {
      const proof = decodeLinkProof(bytes)
      if (proof === undefined) throw malformed("a malformed proof")
      const preimage = proofPreimage(session, peerRole, peerKey)
      const hasSecret = secretsEqual(proof.mac, suite.hmac(keys[peerRole].proof, preimage))
      if (hasSecret && suite.verifyNow(peerKey, preimage, proof.signature)) return
      const what = `the other side does not prove to be the host ${short(peerKey)}`
      const remedy = "somebody changes this link, or a key file is wrong"
      throw refusal("unauthenticated", what, remedy)
    }
  }
}

const helloIn = ({ hello }: HandshakeParts): LinkHello => {
  const theirs = hello && decodeLinkHello(hello)
  if (theirs === undefined) throw malformed("a missing or malformed hello")
  return theirs
}

/** The version that this side prefers among those of the dialer. */
const choose = (ours: ReadonlyArray<number>, { version, versions }: LinkHello): number => {
  const offered = [version, ...versions]
  const chosen = ours.find((one) => offered.includes(one))
  if (chosen === undefined) throw wrongVersion(offered, ours)
  return chosen
}

const checkKey = (hostKey: Uint8Array): void => {
  if (!isSmallOrder(hostKey)) return
  throw refusal("unauthenticated", "anybody can sign for its key", "give that host another key")
}

const short = (key: Uint8Array): string => hexOf(key.subarray(0, 8))
