/** The handshake of two correct hosts, and the reasons to refuse one. */
import { describe, expect, it } from "vitest"
import {
  alice,
  bob,
  eve,
  makeAcceptor,
  makeDialer,
  recordHandshake,
  runHandshake
} from "../../../test/support/handshakes.ts"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { LINK_VERSION } from "../../wire/channelHello.ts"
import type { SecurityLevel } from "../../wire/linkHello.ts"
import type { Handshake, HandshakeStep, LinkAuth, LinkSession } from "./handshake.ts"

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const proven = (session: LinkSession | undefined): LinkAuth => session!.auth!

describe("two hosts", () => {
  it("open an encrypted link", () => {
    const security = "encrypted"
    const { dialer, acceptor, rejected } = runHandshake(makeDialer(), makeAcceptor())
    expect(rejected).toEqual([])
    expect(dialer).toMatchObject({ version: LINK_VERSION, security })
    expect(acceptor).toMatchObject({ version: LINK_VERSION, security })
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

  it("get a new session each time", () => {
    const sessions = Array.from({ length: 8 }, () =>
      String(proven(runHandshake(makeDialer(), makeAcceptor()).dialer).session)
    )
    expect(new Set(sessions).size).toBe(8)
  })

  it("speak the acceptor's preferred version among those of the dialer", () => {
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

describe("the dialer", () => {
  it("accepts only the host that it expects", () => {
    const { dialer, rejected } = runHandshake(makeDialer(), makeAcceptor({ signer: eve }))
    expect({ dialer, rejected }).toEqual({ dialer: undefined, rejected: ["unauthenticated"] })
  })

  it("accepts any host if it expects none, and learns its key", () => {
    const { dialer } = runHandshake(
      makeDialer({ expectedKey: undefined! }),
      makeAcceptor({ signer: eve })
    )
    expect(proven(dialer).peerKey).toEqual(eve.publicKey)
  })
})

describe("the acceptor", () => {
  const levels: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]
  it.each(levels)("accepts only its own security levels when asked for %s", (security) => {
    for (const own of levels) {
      const { rejected } = runHandshake(
        makeDialer({ security }),
        makeAcceptor({ securityLevels: [own] })
      )
      expect(rejected).toEqual(own === security ? [] : ["unauthenticated"])
    }
  })

  it("checks its list, and only then computes", () => {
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

describe("a handshake that is over", () => {
  it("stays refused, whatever comes", () => {
    const [hello] = recordHandshake(makeDialer(), makeAcceptor())
    const acceptor = makeAcceptor({ securityLevels: ["plaintext"] })
    const first = acceptor.receive(hello!) as Extract<HandshakeStep, { rejected: unknown }>
    expect(first.rejected.code).toBe("unauthenticated")
    expect(acceptor.receive(makeDialer({ security: "plaintext" }).start()!)).toEqual(first)
  })

  it("is not repeated", () => {
    const acceptor = makeAcceptor()
    const parts = recordHandshake(makeDialer(), acceptor)
    expect(acceptor.receive(parts[2]!)).toMatchObject({ rejected: { code: "malformed" } })
    expect(acceptor.receive(parts[0]!)).toMatchObject({ rejected: { code: "malformed" } })
  })
})
