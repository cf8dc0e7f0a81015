/** The handshake of two correct hosts, and the reasons to refuse one. */
import { describe, expect, it } from "vitest"
import {
  accepting,
  alice,
  bob,
  dialing,
  eve,
  recorded,
  shake
} from "../../../test/support/handshakes.ts"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { LINK_VERSION } from "../../wire/channelHello.ts"
import type { LinkStrength } from "../../wire/linkHello.ts"
import type { Handshake, HandshakeStep, LinkSession, Proven } from "./handshake.ts"

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const proven = (session: LinkSession | undefined): Proven => session!.proven!

describe("two hosts", () => {
  it("open an encrypted link", () => {
    const strength = "encrypted"
    const { dialer, acceptor, refused } = shake(dialing(), accepting())
    expect(refused).toEqual([])
    expect(dialer).toMatchObject({ version: LINK_VERSION, strength })
    expect(acceptor).toMatchObject({ version: LINK_VERSION, strength })
    expect(proven(dialer).peerKey).toEqual(bob.publicKey)
    expect(proven(acceptor).peerKey).toEqual(alice.publicKey)
    expect(proven(dialer).session).toEqual(proven(acceptor).session)
    expect(proven(dialer).exporter).toEqual(proven(acceptor).exporter)
    const sealed = proven(dialer).sealer.seal(3, bytes("to bob"))
    expect(proven(acceptor).opener.open(3, sealed)).toEqual(bytes("to bob"))
    const back = proven(acceptor).sealer.seal(3, bytes("to alice"))
    expect(proven(dialer).opener.open(3, back)).toEqual(bytes("to alice"))
  })

  it("open a plaintext link without keys if both accept it", () => {
    const sides = [
      dialing({ strength: "plaintext" }),
      accepting({ strengths: ["plaintext"] })
    ] as const
    const { dialer, acceptor, refused } = shake(...sides)
    expect({ dialer, acceptor, refused }).toEqual({
      dialer: { version: LINK_VERSION, strength: "plaintext" },
      acceptor: { version: LINK_VERSION, strength: "plaintext" },
      refused: []
    })
  })

  it("get a new session each time", () => {
    const sessions = Array.from({ length: 8 }, () =>
      String(proven(shake(dialing(), accepting()).dialer).session)
    )
    expect(new Set(sessions).size).toBe(8)
  })

  it("speak the acceptor's preferred version among those of the dialer", () => {
    const version = (offered: ReadonlyArray<number>, spoken: ReadonlyArray<number>) =>
      shake(dialing({ versions: offered }), accepting({ versions: spoken }))
    expect(version([5, 4], [4, 3]).dialer?.version).toBe(4)
    expect(version([4, 5], [5, 4]).acceptor?.version).toBe(5)
    expect(version([4], [5])).toMatchObject({
      acceptor: undefined,
      refused: ["unsupported_version"]
    })
  })
})

describe("the dialer", () => {
  it("accepts only the host that it expects", () => {
    const { dialer, refused } = shake(dialing(), accepting({ signer: eve }))
    expect({ dialer, refused }).toEqual({ dialer: undefined, refused: ["unauthenticated"] })
  })

  it("accepts any host if it expects none, and learns its key", () => {
    const { dialer } = shake(dialing({ expected: undefined! }), accepting({ signer: eve }))
    expect(proven(dialer).peerKey).toEqual(eve.publicKey)
  })
})

describe("the acceptor", () => {
  const strengths: ReadonlyArray<LinkStrength> = ["plaintext", "encrypted"]
  it.each(strengths)("accepts only its own strengths when asked for %s", (strength) => {
    for (const own of strengths) {
      const { refused } = shake(dialing({ strength }), accepting({ strengths: [own] }))
      expect(refused).toEqual(own === strength ? [] : ["unauthenticated"])
    }
  })

  it("checks its list, and only then computes", () => {
    const order: Array<string> = []
    const suite = {
      ...nodeCrypto,
      makeExchange: () => {
        order.push("cryptography")
        return nodeCrypto.makeExchange()
      }
    }
    const acceptor = (listed: boolean): Handshake =>
      accepting({
        suite,
        allow: (key) => {
          expect(key).toEqual(alice.publicKey)
          order.push("list")
          return listed ? undefined : { code: "unauthenticated", detail: "not listed" }
        }
      })
    expect(shake(dialing(), acceptor(false)).refused).toEqual(["unauthenticated"])
    expect(order.splice(0)).toEqual(["list"])
    expect(shake(dialing(), acceptor(true)).refused).toEqual([])
    expect(order).toEqual(["list", "cryptography"])
  })
})

describe("a handshake that is over", () => {
  it("stays refused, whatever comes", () => {
    const [hello] = recorded(dialing(), accepting())
    const acceptor = accepting({ strengths: ["plaintext"] })
    const first = acceptor.take(hello!) as Extract<HandshakeStep, { refused: unknown }>
    expect(first.refused.code).toBe("unauthenticated")
    expect(acceptor.take(dialing({ strength: "plaintext" }).start()!)).toEqual(first)
  })

  it("is not repeated", () => {
    const acceptor = accepting()
    const parts = recorded(dialing(), acceptor)
    expect(acceptor.take(parts[2]!)).toMatchObject({ refused: { code: "malformed" } })
    expect(acceptor.take(parts[0]!)).toMatchObject({ refused: { code: "malformed" } })
  })
})
