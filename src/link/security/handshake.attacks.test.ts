/** Tests that the handshake resists on-path attackers and hosts that impersonate other hosts. */
import { describe, expect, it } from "vitest"
import {
  alice,
  bob,
  eve,
  makeAcceptor,
  makeDialer,
  recordHandshake,
  runHandshake,
  type Tamper,
  tamperAt
} from "../../../test/support/harnesses/handshake.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import type { Crypto, KeyExchange, Signer } from "../../base/ports.ts"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { LINK_VERSION } from "../../wire/channelHello.ts"
import {
  decodeLinkHello,
  decodeLinkProof,
  encodeLinkHello,
  encodeLinkProof,
  type HandshakeParts,
  type LinkHello
} from "../../wire/linkHello.ts"
import type { Handshake, HandshakeStep } from "./handshake.ts"
import { deriveLinkKeys, encodeProofPreimage, hashTranscript, type LinkRole } from "./linkKeys.ts"

const parseHex = (hex: string): Uint8Array => new Uint8Array(Buffer.from(hex, "hex"))

/** Re-encodes a hello with some fields changed. */
const rewritten = (hello: Uint8Array | undefined, change: Partial<LinkHello>): Uint8Array =>
  encodeLinkHello({ ...decodeLinkHello(hello!)!, ...change })

const rewriting = (place: number, change: Partial<LinkHello>): Tamper =>
  tamperAt(place, (parts) => ({ ...parts, hello: rewritten(parts.hello, change) }))

const getRejectionCode = (step: HandshakeStep): string | undefined =>
  "rejected" in step ? step.rejected.code : undefined

const NO_LINK = { dialer: undefined, acceptor: undefined, rejected: ["unauthenticated"] }

describe("handshake replay", () => {
  const parts = recordHandshake(makeDialer(), makeAcceptor())

  it("is rejected by the acceptor at the proof", () => {
    const acceptor = makeAcceptor()
    expect(getRejectionCode(acceptor.receive(parts[0]!))).toBeUndefined()
    expect(getRejectionCode(acceptor.receive(parts[2]!))).toBe("unauthenticated")
  })

  it("is rejected by the dialer", () => {
    const dialer = makeDialer()
    dialer.start()
    expect(getRejectionCode(dialer.receive(parts[1]!))).toBe("unauthenticated")
  })

  it("fails when a proof from a different handshake is substituted", () => {
    const other = recordHandshake(makeDialer(), makeAcceptor())
    expect(
      runHandshake(
        makeDialer(),
        makeAcceptor(),
        tamperAt(1, () => other[1]!)
      )
    ).toEqual(NO_LINK)
    const swapped = tamperAt(2, () => parts[2]!)
    expect(runHandshake(makeDialer(), makeAcceptor(), swapped).acceptor).toBeUndefined()
  })
})

describe("handshake downgrade", () => {
  it("to an older version fails because the version offer is signed", () => {
    const next = LINK_VERSION + 1
    const both = { versions: [next, LINK_VERSION] }
    const sides = () => [makeDialer(both), makeAcceptor(both)] as const
    expect(runHandshake(...sides()).dialer?.version).toBe(next)
    const stripped = { version: LINK_VERSION, versions: [] }
    expect(runHandshake(...sides(), rewriting(0, stripped))).toEqual(NO_LINK)
    expect(runHandshake(...sides(), rewriting(1, { version: LINK_VERSION }))).toEqual(NO_LINK)
    const unknown = runHandshake(...sides(), rewriting(1, { version: next + 1 }))
    expect(unknown.rejected).toEqual(["unsupported_version"])
  })

  it("to plaintext never yields an authenticated link", () => {
    for (const place of [0, 1]) {
      const none = encodeLinkHello({
        version: LINK_VERSION,
        security: "plaintext",
        hostKey: NO_BYTES,
        nonce: NO_BYTES,
        ephemeralKey: NO_BYTES,
        versions: []
      })
      expect(
        runHandshake(
          makeDialer(),
          makeAcceptor(),
          tamperAt(place, () => ({ hello: none }))
        )
      ).toEqual(NO_LINK)
      // An acceptor that allows plaintext sees an anonymous client, but the dialer gets no link.
      const lax = makeAcceptor({ securityLevels: ["plaintext", "encrypted"] })
      const { dialer, acceptor } = runHandshake(
        makeDialer(),
        lax,
        tamperAt(place, () => ({ hello: none }))
      )
      expect({ dialer, proven: acceptor?.auth }).toEqual({ dialer: undefined, proven: undefined })
    }
  })
})

/** Builds the best proof available to an attacker who owns one of the two ephemeral keys. */
const forged = (options: {
  readonly role: LinkRole
  readonly hellos: { readonly dialer: Uint8Array; readonly acceptor: Uint8Array }
  readonly claimed: Uint8Array
  readonly exchange: KeyExchange
  readonly signer: Signer
}): Uint8Array => {
  const { role, hellos, claimed, exchange, signer } = options
  const peer = decodeLinkHello(role === "dialer" ? hellos.acceptor : hellos.dialer)!
  const session = hashTranscript(hellos)
  const secret = exchange.deriveSecret(peer.ephemeralKey) ?? new Uint8Array(32)
  const preimage = encodeProofPreimage(session, role, claimed)
  const mac = nodeCrypto.hmac(deriveLinkKeys(nodeCrypto, session, secret)[role].proof, preimage)
  return encodeLinkProof({ signature: signer.sign(preimage), mac })
}

describe("handshake impersonation without the host key", () => {
  it("is rejected by the acceptor even though the attacker completed the key exchange", () => {
    const exchange = nodeCrypto.makeKeyExchange()
    const mine = { crypto: { ...nodeCrypto, makeKeyExchange: () => exchange }, signer: eve }
    for (const [signer, claimed] of [
      [eve, alice.publicKey],
      [eve, eve.publicKey]
    ] as const) {
      const hello = rewritten(makeDialer(mine).start()!.hello, { hostKey: claimed })
      const acceptor = makeAcceptor()
      const step = acceptor.receive({ hello })
      const answer = "send" in step ? step.send! : {}
      const hellos = { dialer: hello, acceptor: answer.hello! }
      const proof = forged({ role: "dialer", hellos, claimed, exchange, signer })
      const end = acceptor.receive({ proof })
      // As a control, the same proof succeeds when Eve claims her own key.
      expect(getRejectionCode(end)).toBe(claimed === eve.publicKey ? undefined : "unauthenticated")
    }
  })

  it("is rejected by the dialer when an on-path attacker replaces the ephemeral key", () => {
    const exchange = nodeCrypto.makeKeyExchange()
    const dialer = makeDialer()
    const { hello } = dialer.start()!
    const answered = makeAcceptor().receive({ hello: hello! }) as { readonly send: HandshakeParts }
    const theirs = rewritten(answered.send.hello, { ephemeralKey: exchange.publicKey })
    const hellos = { dialer: hello!, acceptor: theirs }
    const claimed = bob.publicKey
    const proof = forged({ role: "acceptor", hellos, claimed, exchange, signer: eve })
    expect(getRejectionCode(dialer.receive({ hello: theirs, proof }))).toBe("unauthenticated")
    const own = decodeLinkProof(proof)!
    const bobs = decodeLinkProof(answered.send.proof!)!
    const mixed = encodeLinkProof({ signature: bobs.signature, mac: own.mac })
    const again = makeDialer()
    again.start()
    expect(getRejectionCode(again.receive({ hello: theirs, proof: mixed }))).toBe("unauthenticated")
  })
})

describe("handshake identity misbinding", () => {
  it("fails when an attacker substitutes its host key in the dialer's hello", () => {
    const dialer = makeDialer()
    const renamed = rewritten(dialer.start()!.hello, { hostKey: eve.publicKey })
    const acceptor = makeAcceptor()
    const step = acceptor.receive({ hello: renamed }) as { readonly send: HandshakeParts }
    // Eve can sign, but she does not know the secret that Alice and Bob share.
    const proof = forged({
      role: "dialer",
      hellos: { dialer: renamed, acceptor: step.send.hello! },
      claimed: eve.publicKey,
      exchange: nodeCrypto.makeKeyExchange(),
      signer: eve
    })
    expect(getRejectionCode(acceptor.receive({ proof }))).toBe("unauthenticated")
    expect(getRejectionCode(dialer.receive(step.send))).toBe("unauthenticated")
  })

  it("fails when an attacker substitutes its host key for a dialer that accepts any host", () => {
    const dialer = makeDialer({ expectedKey: undefined! })
    const { hello } = dialer.start()!
    const { send } = makeAcceptor().receive({ hello: hello! }) as { readonly send: HandshakeParts }
    const renamed = rewritten(send.hello, { hostKey: eve.publicKey })
    const proof = forged({
      role: "acceptor",
      hellos: { dialer: hello!, acceptor: renamed },
      claimed: eve.publicKey,
      exchange: nodeCrypto.makeKeyExchange(),
      signer: eve
    })
    expect(getRejectionCode(dialer.receive({ hello: renamed, proof }))).toBe("unauthenticated")
  })
})

describe("handshake reflection", () => {
  it("is rejected when a dialer receives its own hello as the response", () => {
    const dialer = makeDialer({ expectedKey: alice.publicKey })
    const own = dialer.start()!
    const [, answer] = recordHandshake(makeDialer(), makeAcceptor())
    const echo = { hello: own.hello!, proof: answer!.proof! }
    expect(getRejectionCode(dialer.receive(echo))).toBe("unauthenticated")
  })

  it("is rejected when a recorded proof is presented for the opposite role", () => {
    const parts = recordHandshake(makeDialer(), makeAcceptor())
    const swapped = tamperAt(2, () => ({ proof: parts[1]!.proof! }))
    expect(runHandshake(makeDialer(), makeAcceptor(), swapped).acceptor).toBeUndefined()
    const reflected = runHandshake(makeDialer(), makeAcceptor(), (part, place) =>
      place === 1 ? { ...part, proof: parts[2]!.proof! } : part
    )
    expect(reflected).toEqual(NO_LINK)
  })

  it("is rejected when an acceptor receives its own proof on the same link", () => {
    const acceptor = makeAcceptor()
    const step = acceptor.receive(makeDialer().start()!) as { readonly send: HandshakeParts }
    expect(getRejectionCode(acceptor.receive({ proof: step.send.proof! }))).toBe("unauthenticated")
  })

  it("cannot connect two dialers or two acceptors", () => {
    const dialer = makeDialer()
    const other: Handshake = makeDialer({ signer: bob, expectedKey: alice.publicKey })
    dialer.start()
    expect(getRejectionCode(dialer.receive(other.start()!))).toBe("malformed")
    const acceptor = makeAcceptor()
    const { send } = acceptor.receive(other.start()!) as { readonly send: HandshakeParts }
    expect(getRejectionCode(makeAcceptor().receive(send))).toBe("malformed")
  })
})

/** The points of order 1, 2, 4 and 8 on Curve25519 and its twist, and non-canonical encodings. */
const SMALL_EXCHANGES = [
  "00".repeat(32),
  `01${"00".repeat(31)}`,
  "e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
  "5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157",
  `ec${"ff".repeat(30)}7f`,
  `ed${"ff".repeat(30)}7f`,
  `ee${"ff".repeat(30)}7f`,
  `00${"00".repeat(30)}80`
]
const SMALL_KEYS = ["00".repeat(32), `01${"00".repeat(31)}`, `ec${"ff".repeat(30)}7f`]

describe("handshake with invalid keys", () => {
  it.each(SMALL_EXCHANGES)("rejects the small-order ephemeral key %s", (hex) => {
    const ephemeralKey = parseHex(hex)
    expect(nodeCrypto.makeKeyExchange().deriveSecret(ephemeralKey)).toBeUndefined()
    for (const place of [0, 1]) {
      expect(
        runHandshake(makeDialer(), makeAcceptor(), rewriting(place, { ephemeralKey }))
      ).toEqual(NO_LINK)
    }
  })

  it("derives no secret from an ephemeral key of the wrong length", () => {
    for (const length of [0, 31, 33]) {
      expect(
        nodeCrypto.makeKeyExchange().deriveSecret(new Uint8Array(length).fill(9))
      ).toBeUndefined()
    }
  })

  /** Makes Eve dial Bob with the given ephemeral key, while Bob uses the given crypto port. */
  const asEve = (exchange: KeyExchange, crypto: Crypto, claimed = eve.publicKey) => {
    const mine = { crypto: { ...nodeCrypto, makeKeyExchange: () => exchange }, signer: eve }
    const hello = rewritten(makeDialer(mine).start()!.hello, { hostKey: claimed })
    const acceptor = makeAcceptor({ crypto })
    const step = acceptor.receive({ hello })
    if ("rejected" in step) return step.rejected.code
    const hellos = { dialer: hello, acceptor: step.send!.hello! }
    return getRejectionCode(
      acceptor.receive({
        proof: forged({ role: "dialer", hellos, claimed, exchange, signer: eve })
      })
    )
  }

  it("rejects an all-zero shared secret even if the crypto port returns it", () => {
    const zeros = (exchange: KeyExchange) => ({
      ...exchange,
      deriveSecret: () => new Uint8Array(32)
    })
    const [mine, bobs] = [nodeCrypto.makeKeyExchange(), nodeCrypto.makeKeyExchange()]
    expect(asEve(mine, { ...nodeCrypto, makeKeyExchange: () => bobs })).toBeUndefined()
    const lax = { ...nodeCrypto, makeKeyExchange: () => zeros(bobs) }
    expect(asEve(zeros(mine), lax)).toBe("unauthenticated")
  })

  it("rejects a peer that presents the host's own ephemeral key", () => {
    const exchange = nodeCrypto.makeKeyExchange()
    expect(asEve(exchange, { ...nodeCrypto, makeKeyExchange: () => exchange })).toBe(
      "unauthenticated"
    )
  })

  it("rejects a small-order host key even if the crypto port accepts its signature", () => {
    const lax = { ...nodeCrypto, verifySync: () => true }
    expect(asEve(nodeCrypto.makeKeyExchange(), lax)).toBeUndefined()
    for (const claimed of SMALL_KEYS.map(parseHex)) {
      expect(asEve(nodeCrypto.makeKeyExchange(), lax, claimed)).toBe("unauthenticated")
    }
  })

  it.each(SMALL_KEYS)("rejects a hello with the small-order host key %s", (hex) => {
    const hostKey = parseHex(hex)
    const anyone = makeDialer({ expectedKey: undefined! })
    expect(runHandshake(makeDialer(), makeAcceptor(), rewriting(0, { hostKey }))).toEqual(NO_LINK)
    expect(runHandshake(anyone, makeAcceptor(), rewriting(1, { hostKey }))).toEqual(NO_LINK)
  })
})

describe("frames after the handshake", () => {
  it("decrypt only if unmodified and on the right link, direction and sequence number", () => {
    const [first, second] = [
      runHandshake(makeDialer(), makeAcceptor()),
      runHandshake(makeDialer(), makeAcceptor())
    ]
    const [a, b] = [first.dialer!.auth!, first.acceptor!.auth!]
    const frame = Uint8Array.of(1, 2, 3)
    const sealed = a.sealer.seal(3, frame)
    // In order: modified, injected (twice), replayed, reflected, and sent on a different link.
    expect(b.opener.open(3, { ...sealed, frame: Uint8Array.of(1, 2, 4) })).toBeUndefined()
    expect(b.opener.open(3, { frame, tag: new Uint8Array(16) })).toBeUndefined()
    expect(b.opener.open(3, { frame, tag: NO_BYTES })).toBeUndefined()
    expect(b.opener.open(4, sealed)).toBeUndefined()
    expect(a.opener.open(3, sealed)).toBeUndefined()
    expect(second.acceptor!.auth!.opener.open(3, sealed)).toBeUndefined()
    expect(b.opener.open(3, sealed)).toEqual(frame)
  })
})
