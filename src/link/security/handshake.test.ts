/** Tests the handshake between two correct hosts, and the reasons for rejecting a handshake. */
import { describe, expect, it } from "vitest"
import {
  alice,
  bob,
  eve,
  makeAcceptor,
  makeDialer,
  recordHandshake,
  runHandshake
} from "../../../test/support/harnesses/handshake.ts"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { LINK_VERSION } from "../../wire/channelHello.ts"
import type { SecurityLevel } from "../../wire/linkHello.ts"
import type { Handshake, HandshakeStep, LinkAuth, LinkSession } from "./handshake.ts"

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const authOf = (session: LinkSession | undefined): LinkAuth => session!.auth!

describe("handshake", () => {
  it("establishes a mutually authenticated, encrypted link", () => {
    const security = "encrypted"
    const { dialer, acceptor, rejected } = runHandshake(makeDialer(), makeAcceptor())
    expect(rejected).toEqual([])
    expect(dialer).toMatchObject({ version: LINK_VERSION, security })
    expect(acceptor).toMatchObject({ version: LINK_VERSION, security })
    expect(authOf(dialer).peerKey).toEqual(bob.publicKey)
    expect(authOf(acceptor).peerKey).toEqual(alice.publicKey)
    expect(authOf(dialer).session).toEqual(authOf(acceptor).session)
    const sealed = authOf(dialer).sealer.seal(3, bytes("to bob"))
    expect(authOf(acceptor).opener.open(3, sealed)).toEqual(bytes("to bob"))
    const back = authOf(acceptor).sealer.seal(3, bytes("to alice"))
    expect(authOf(dialer).opener.open(3, back)).toEqual(bytes("to alice"))
  })

  it("establishes a plaintext link without keys if both sides allow it", () => {
    const sides = [
      makeDialer({ security: "plaintext" }),
      makeAcceptor({ securityLevels: ["plaintext"] })
    ] as const
    const { dialer, acceptor, rejected } = runHandshake(...sides)
    expect({ dialer, acceptor, rejected }).toEqual({
      dialer: { version: LINK_VERSION, security: "plaintext" },
      acceptor: { version: LINK_VERSION, security: "plaintext" },
      rejected: []
    })
  })

  it("derives a different session for every link", () => {
    const sessions = Array.from({ length: 8 }, () =>
      String(authOf(runHandshake(makeDialer(), makeAcceptor()).dialer).session)
    )
    expect(new Set(sessions).size).toBe(8)
  })

  it("negotiates the acceptor's preferred version among those that the dialer offers", () => {
    const version = (offered: ReadonlyArray<number>, spoken: ReadonlyArray<number>) =>
      runHandshake(makeDialer({ versions: offered }), makeAcceptor({ versions: spoken }))
    expect(version([5, 4], [4, 3]).dialer?.version).toBe(4)
    expect(version([4, 5], [5, 4]).acceptor?.version).toBe(5)
    expect(version([4], [5])).toMatchObject({
      acceptor: undefined,
      rejected: ["unsupported_version"]
    })
  })
})

describe("handshake dialer", () => {
  it("rejects a host whose key is not the expected key", () => {
    const { dialer, rejected } = runHandshake(makeDialer(), makeAcceptor({ signer: eve }))
    expect({ dialer, rejected }).toEqual({ dialer: undefined, rejected: ["unauthenticated"] })
  })

  it("accepts any host and learns its key when no key is expected", () => {
    const { dialer } = runHandshake(
      makeDialer({ expectedKey: undefined! }),
      makeAcceptor({ signer: eve })
    )
    expect(authOf(dialer).peerKey).toEqual(eve.publicKey)
  })
})

describe("handshake acceptor", () => {
  const levels: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]
  it.each(levels)("accepts a request for %s only if that security level is allowed", (security) => {
    for (const own of levels) {
      const { rejected } = runHandshake(
        makeDialer({ security }),
        makeAcceptor({ securityLevels: [own] })
      )
      expect(rejected).toEqual(own === security ? [] : ["unauthenticated"])
    }
  })

  it("checks the allowlist before performing any key exchange", () => {
    const order: Array<string> = []
    const crypto = {
      ...nodeCrypto,
      makeKeyExchange: () => {
        order.push("cryptography")
        return nodeCrypto.makeKeyExchange()
      }
    }
    const acceptor = (listed: boolean): Handshake =>
      makeAcceptor({
        crypto,
        allow: (key) => {
          expect(key).toEqual(alice.publicKey)
          order.push("list")
          return listed ? undefined : { code: "unauthenticated", detail: "not listed" }
        }
      })
    expect(runHandshake(makeDialer(), acceptor(false)).rejected).toEqual(["unauthenticated"])
    expect(order.splice(0)).toEqual(["list"])
    expect(runHandshake(makeDialer(), acceptor(true)).rejected).toEqual([])
    expect(order).toEqual(["list", "cryptography"])
  })
})

describe("finished handshake", () => {
  it("repeats its rejection for every later message", () => {
    const [hello] = recordHandshake(makeDialer(), makeAcceptor())
    const acceptor = makeAcceptor({ securityLevels: ["plaintext"] })
    const first = acceptor.receive(hello!) as Extract<HandshakeStep, { rejected: unknown }>
    expect(first.rejected.code).toBe("unauthenticated")
    expect(acceptor.receive(makeDialer({ security: "plaintext" }).start()!)).toEqual(first)
  })

  it("rejects further handshake messages after it has succeeded", () => {
    const acceptor = makeAcceptor()
    const parts = recordHandshake(makeDialer(), acceptor)
    expect(acceptor.receive(parts[2]!)).toMatchObject({ rejected: { code: "malformed" } })
    expect(acceptor.receive(parts[0]!)).toMatchObject({ rejected: { code: "malformed" } })
  })
})
