/** Checks the handshake against the vectors in section 16 of docs/reference/wire-protocol.md. */
import {
  createHmac,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  hkdfSync,
  type KeyObject
} from "node:crypto"
import { describe, expect, it } from "vitest"
import { makeAcceptor, makeDialer } from "../../../test/support/harnesses/handshake.ts"
import { readTestVectors } from "../../../test/support/models/wireVectors.ts"
import type { Crypto, KeyExchange } from "../../base/ports.ts"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { exportRawKey, parseSigner } from "../../platform-node/keys/nodeKeys.ts"
import { LINK_VERSION } from "../../wire/channelHello.ts"
import type { HandshakeStep } from "./handshake.ts"
import { deriveLinkKeys, encodeProofPreimage, hashTranscript, hkdf } from "./linkKeys.ts"

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const parseHex = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "hex"))

/** The PKCS #8 prefixes for raw private keys. */
const ED25519 = "302e020100300506032b657004220420"
const X25519 = "302e020100300506032b656e04220420"
const makeKeyObject = (prefix: string, raw: string): KeyObject =>
  createPrivateKey({ key: Buffer.from(prefix + raw, "hex"), format: "der", type: "pkcs8" })
const makeVectorSigner = (raw: string) =>
  parseSigner(makeKeyObject(ED25519, raw).export({ type: "pkcs8", format: "pem" }).toString())!

const RAW = {
  dialer: {
    host: "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
    ephemeral: "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a",
    nonce: 0xa1
  },
  acceptor: {
    host: "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb",
    ephemeral: "5dab087e624a8a4b79e17f8b83800ee66f3bb1292618b6fd1c2f8b27ff88e0eb",
    nonce: 0xb2
  }
} as const

/** Returns a crypto port with a fixed ephemeral key and fixed nonces. */
const fixed = ({ ephemeral, nonce }: { readonly ephemeral: string; readonly nonce: number }) => {
  const privateKey = makeKeyObject(X25519, ephemeral)
  const exchange: KeyExchange = {
    publicKey: exportRawKey(createPublicKey(privateKey)),
    deriveSecret: (theirs) => {
      const x = Buffer.from(theirs).toString("base64url")
      const publicKey = createPublicKey({ key: { kty: "OKP", crv: "X25519", x }, format: "jwk" })
      return new Uint8Array(diffieHellman({ privateKey, publicKey }))
    }
  }
  const crypto: Crypto = {
    ...nodeCrypto,
    random: (length) => new Uint8Array(length).fill(nonce),
    makeKeyExchange: () => exchange
  }
  return { exchange, crypto }
}

const VERSIONS = { versions: [LINK_VERSION] }
const [d, a] = [fixed(RAW.dialer), fixed(RAW.acceptor)]
const [alice, bob] = [makeVectorSigner(RAW.dialer.host), makeVectorSigner(RAW.acceptor.host)]
const dialer = makeDialer({
  ...VERSIONS,
  crypto: d.crypto,
  signer: alice,
  expectedKey: bob.publicKey
})
const acceptor = makeAcceptor({ ...VERSIONS, crypto: a.crypto, signer: bob })
type Sent = Exclude<HandshakeStep, { readonly rejected: unknown }>

const first = dialer.start()!
const second = acceptor.receive(first) as Sent
const third = dialer.receive(second.send!) as Sent
const last = acceptor.receive(third.send!) as Sent

const session = hashTranscript({
  dialer: first.hello!,
  acceptor: second.send!.hello!
})
const secret = d.exchange.deriveSecret(a.exchange.publicKey)!
const keys = deriveLinkKeys(nodeCrypto, session, secret)
const FRAME = parseHex("0803")
const sealed = third.session!.auth!.sealer.seal(3, FRAME)

describe("handshake test vectors", () => {
  it("match the output of the implementation", () => {
    expect(readTestVectors("16.")).toEqual({
      "dialer's private host key": RAW.dialer.host,
      "dialer's private ephemeral key": RAW.dialer.ephemeral,
      "acceptor's private host key": RAW.acceptor.host,
      "acceptor's private ephemeral key": RAW.acceptor.ephemeral,
      "dialer's hello": hex(first.hello!),
      "acceptor's hello": hex(second.send!.hello!),
      session: hex(session),
      secret: hex(secret),
      "dialer's proof key": hex(keys.dialer.proof),
      "acceptor's proof key": hex(keys.acceptor.proof),
      "dialer's sealing key": hex(keys.dialer.sealing),
      "acceptor's sealing key": hex(keys.acceptor.sealing),
      "acceptor's signed bytes": hex(encodeProofPreimage(session, "acceptor", bob.publicKey)),
      "acceptor's proof": hex(second.send!.proof!),
      "dialer's signed bytes": hex(encodeProofPreimage(session, "dialer", alice.publicKey)),
      "dialer's proof": hex(third.send!.proof!),
      "dialer's frame 3": hex(FRAME),
      "frame 3 ciphertext": hex(sealed.frame),
      "frame 3 tag": hex(sealed.tag)
    })
  })

  it("use the X25519 shared secret from RFC 7748, section 6.1", () => {
    const expected = "4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742"
    expect(hex(secret)).toBe(expected)
    expect(hex(a.exchange.deriveSecret(d.exchange.publicKey)!)).toBe(expected)
  })

  it("form a handshake that both sides complete", () => {
    expect(last.session?.auth?.peerKey).toEqual(alice.publicKey)
    expect(third.session?.auth?.session).toEqual(session)
    expect(last.session?.auth?.session).toEqual(session)
  })
})

describe("HKDF", () => {
  it("matches node:crypto for a range of output lengths", () => {
    for (let length = 1; length <= 200; length += 7) {
      const [salt, info] = [nodeCrypto.random(length % 40), nodeCrypto.random(length % 50)]
      const options = { secret: nodeCrypto.random(32), salt, info, length }
      const expected = new Uint8Array(hkdfSync("sha256", options.secret, salt, info, length))
      expect(hkdf(nodeCrypto, options)).toEqual(expected)
    }
  })

  it("uses an HMAC that matches HMAC-SHA256 of node:crypto", () => {
    const [key, bytes] = [nodeCrypto.random(32), nodeCrypto.random(77)]
    const expected = createHmac("sha256", key).update(bytes).digest()
    expect(hex(nodeCrypto.hmac(key, bytes))).toBe(hex(expected))
  })
})
