/** Tests that modified, truncated or random handshake bytes never open a link or throw. */
import { describe, expect, it } from "vitest"
import {
  makeAcceptor,
  makeDialer,
  recordHandshake,
  runHandshake,
  tamperAt
} from "../../../test/support/harnesses/handshake.ts"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import { Prng } from "../../base/prng.ts"
import { decodeLinkHello, decodeLinkProof, type HandshakeParts } from "../../wire/linkHello.ts"

describe("handshake fuzzing", () => {
  const getPart = (parts: HandshakeParts, name: keyof HandshakeParts): Uint8Array | undefined =>
    parts[name]
  const withPart = (parts: HandshakeParts, name: keyof HandshakeParts, bytes: Uint8Array) => ({
    ...parts,
    [name]: bytes
  })
  const PLACES: ReadonlyArray<readonly [number, keyof HandshakeParts]> = [
    [0, "hello"],
    [1, "hello"],
    [1, "proof"],
    [2, "proof"]
  ]

  it("rejects the handshake if any single byte is modified in transit", () => {
    const random = new Prng(1)
    for (const [place, name] of PLACES) {
      const length = getPart(recordHandshake(makeDialer(), makeAcceptor())[place]!, name)!.length
      for (let i = 0; i < length; i++) {
        const changed = tamperAt(place, (parts) => {
          const bytes = getPart(parts, name)!.slice()
          bytes[i]! ^= 1 + random.below(255)
          return withPart(parts, name, bytes)
        })
        const { dialer, acceptor, rejected } = runHandshake(makeDialer(), makeAcceptor(), changed)
        expect(rejected).toHaveLength(1)
        expect(acceptor).toBeUndefined()
        if (place < 2) expect(dialer).toBeUndefined()
      }
    }
  })

  it("rejects the handshake if a message is truncated, replaced or missing", () => {
    for (let seed = 0; seed < scaleSeeds(50); seed++) {
      const random = new Prng(seed)
      const [place, name] = random.pick(PLACES)
      const wild = tamperAt(place, (parts) => {
        const bytes = getPart(parts, name)!
        const cut = bytes.slice(0, random.below(bytes.length))
        const other = random.bytes(random.below(1500))
        switch (random.below(5)) {
          case 0:
            return withPart(parts, name, cut)
          case 1:
            return withPart(parts, name, Uint8Array.of(...cut, ...other))
          case 2:
            return withPart(parts, name, other)
          case 3:
            return { ...parts, [name]: undefined! }
          default:
            return {}
        }
      })
      const { acceptor, rejected } = runHandshake(makeDialer(), makeAcceptor(), wild)
      expect({ seed, acceptor, refusals: rejected.length }).toMatchObject({
        seed,
        acceptor: undefined,
        refusals: 1
      })
    }
  })

  it("decodes random bytes as neither a hello nor a proof, without throwing", () => {
    for (let seed = 0; seed < scaleSeeds(500); seed++) {
      const bytes = new Prng(seed).bytes(seed % 300)
      if (seed % 3 === 0 && bytes.length > 2) bytes.set([0x08, 0x01, 0x10].slice(0, 3))
      expect([decodeLinkHello(bytes), decodeLinkProof(bytes)]).toEqual([undefined, undefined])
    }
  })
})
