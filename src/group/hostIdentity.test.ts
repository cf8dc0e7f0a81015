/** Tests that a channel accepts a host only as the node or client whose key it authenticated. */
import { describe, expect, it } from "vitest"
import {
  alice,
  bob,
  eve,
  makeDialer,
  runHandshake
} from "../../test/support/harnesses/handshake.ts"
import { NO_BYTES, toHex } from "../base/bytes.ts"
import type { LinkSession } from "../link/security/handshake.ts"
import { nodeCrypto } from "../platform-node/keys/nodeCrypto.ts"
import { makeSigner } from "../platform-node/keys/nodeKeys.ts"
import { type Hello, LINK_VERSION } from "../wire/channelHello.ts"
import type { SecurityLevel } from "../wire/linkHello.ts"
import { deriveAnonymousKey } from "../wire/signedBytes.ts"
import {
  checkIdentity,
  checkUnaryAccess,
  makeAcceptHandshake,
  makeDialHandshake
} from "./hostIdentity.ts"
import type { AccessConfig } from "./linkPolicy.ts"

/** Alice is node 1, Bob is node 2, and Eve is not a member. */
const group = (security: SecurityLevel, clients?: ReadonlyArray<Uint8Array>): AccessConfig => ({
  addresses: new Map([
    [1, "127.0.0.1:7001"],
    [2, "127.0.0.1:7002"]
  ]),
  keys: new Map([
    [1, alice.publicKey],
    [2, bob.publicKey]
  ]),
  faults: "crash",
  security,
  clients: clients === undefined ? "any" : new Set(clients.map(toHex)),
  allowAnonymous: undefined,
  operators: undefined
})
const hello = (node: number, clientKey = NO_BYTES): Hello => ({
  version: LINK_VERSION,
  group: "g",
  groupDigest: new Uint8Array(32),
  node,
  clientKey,
  storeId: NO_BYTES,
  incarnation: new Uint8Array(16),
  expiryWatermarkMs: 0,
  receivedSequence: 0,
  clockMs: 0
})
/** Returns the session of a link whose peer authenticated with `peerKey`. */
const session = (security: SecurityLevel, peerKey?: Uint8Array): LinkSession => ({
  version: LINK_VERSION,
  security,
  ...(peerKey && { auth: { peerKey } as never })
})
const code = (...args: Parameters<typeof checkIdentity>) => checkIdentity(...args)?.code

describe("checkIdentity", () => {
  const ours: AccessConfig = group("encrypted")
  it("accepts a node ID only from the host that authenticated with that node's key", () => {
    const linked = session("encrypted", bob.publicKey)
    expect(code(ours, hello(2), linked)).toBeUndefined()
    expect(code(ours, hello(1), linked)).toBe("unauthenticated")
    expect(code(ours, hello(3), linked)).toBe("unauthenticated")
    expect(code(ours, hello(2), session("encrypted", eve.publicKey))).toBe("unauthenticated")
  })

  it("accepts a client only if it authenticated with its claimed key and is authorized", () => {
    const linked = session("encrypted", eve.publicKey)
    expect(code(ours, hello(0, eve.publicKey), linked)).toBeUndefined()
    expect(code(ours, hello(0, bob.publicKey), linked)).toBe("unauthenticated")
    const closed = group("encrypted", [alice.publicKey])
    expect(code(closed, hello(0, eve.publicKey), linked)).toBe("unauthenticated")
    const alices = session("encrypted", alice.publicKey)
    expect(code(closed, hello(0, alice.publicKey), alices)).toBeUndefined()
    // Members may also connect as clients.
    const bobs = session("encrypted", bob.publicKey)
    expect(code(closed, hello(0, bob.publicKey), bobs)).toBeUndefined()
    expect(code(closed, hello(2), bobs)).toBeUndefined()
  })

  it("requires at least the group's security level", () => {
    const strengths: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]
    const taken = strengths.map((security) =>
      strengths.map((strength) => {
        const key = strength === "plaintext" ? undefined : bob.publicKey
        return code(group(security), hello(2), session(strength, key)) === undefined
      })
    )
    expect(taken).toEqual([
      [true, true],
      [false, true]
    ])
    expect(code(ours, hello(2), undefined)).toBe("unauthenticated")
  })

  it("accepts an anonymous client only from a member's gateway, and only if allowed", () => {
    const open = { ...ours, allowAnonymous: true }
    const brought = (by: typeof bob, its: AccessConfig = open) =>
      code(its, hello(0, deriveAnonymousKey(by.publicKey)), session("encrypted", by.publicKey))
    expect(brought(bob)).toBeUndefined()
    expect(brought(makeSigner())).toBe("unauthenticated")
    expect(brought(bob, ours)).toBe("unauthenticated")
    // Otherwise a Byzantine member could use the sessions of any client whose key it knows.
    for (const other of [eve.publicKey, deriveAnonymousKey(alice.publicKey)])
      expect(code(open, hello(0, other), session("encrypted", bob.publicKey))).toBe(
        "unauthenticated"
      )
  })
})

describe("makeDialHandshake and makeAcceptHandshake", () => {
  const identity = (signer: typeof alice) => ({ signer, crypto: nodeCrypto })
  const dial = (ours: ReturnType<typeof group>, signer = alice, node = 2) =>
    makeDialHandshake(ours, node, identity(signer))

  it("negotiate only the supported version, and encrypt frames", () => {
    const ours = group("encrypted")
    const offer = (versions: ReadonlyArray<number>) =>
      runHandshake(makeDialer({ versions }), makeAcceptHandshake([ours], identity(bob)))
    expect(offer([2, 3])).toMatchObject({ acceptor: undefined, rejected: ["unsupported_version"] })
    const { acceptor } = offer([2, LINK_VERSION])
    expect(acceptor).toMatchObject({ version: 1, auth: { peerKey: alice.publicKey } })
    const { frame } = acceptor!.auth!.sealer.seal(1, Buffer.from("top secret"))
    expect(Buffer.from(frame).includes("top secret")).toBe(false)
  })

  it("fail if a different host answers at the node's address", () => {
    const ours: AccessConfig = group("encrypted")
    const wrong = runHandshake(dial(ours, alice, 1), makeAcceptHandshake([ours], identity(bob)))
    expect(wrong).toMatchObject({ dialer: undefined, rejected: ["unauthenticated"] })
  })

  it("admit only members and authorized clients", () => {
    const closed = group("encrypted", [eve.publicKey])
    const rejected = (signer: typeof alice) =>
      runHandshake(dial(closed, signer), makeAcceptHandshake([closed], identity(bob))).rejected
    expect([alice, eve, makeSigner()].map(rejected)).toEqual([[], [], ["unauthenticated"]])
  })

  it("accept any link that some group on the host allows, leaving the rest to channels", () => {
    const [open, closed] = [group("plaintext"), group("encrypted", [])]
    const accepts = () => makeAcceptHandshake([open, closed], identity(bob))
    const { acceptor } = runHandshake(makeDialHandshake(open, 2, {}), accepts())
    expect(code(closed, hello(1), acceptor)).toBe("unauthenticated")
    expect(runHandshake(dial(closed), accepts()).acceptor?.security).toBe("encrypted")
  })

  it("need no keys for plaintext links", () => {
    const ours = group("plaintext")
    expect(
      runHandshake(makeDialHandshake(ours, 2, {}), makeAcceptHandshake([ours], {})).rejected
    ).toEqual([])
  })
})

describe("checkUnaryAccess", () => {
  it("allows calls on a node's own port only if anonymous clients are enabled", () => {
    const serving = (security: SecurityLevel, allowAnonymous: boolean): AccessConfig => ({
      ...group(security),
      allowAnonymous
    })
    const taken = (["plaintext", "encrypted"] as const).flatMap((security) => [
      serving(security, true),
      serving(security, false)
    ])
    const allowed = taken.map((it) => checkUnaryAccess(it, "own port") === undefined)
    expect(allowed).toEqual([true, false, true, false])
  })
})
