/** Tests that a channel accepts a host only as the node or client whose key it authenticated. */
import { describe, expect, it } from "vitest"
import { NO_BYTES, toHex } from "../base/bytes.ts"
import type { Handshake, LinkSession } from "../link/handshake.ts"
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
const [alice, bob, eve] = [makeSigner(), makeSigner(), makeSigner()]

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
const session = (peerKey?: Uint8Array): LinkSession => ({ version: LINK_VERSION, peerKey })
const code = (...args: Parameters<typeof checkIdentity>) => checkIdentity(...args)?.code

describe("checkIdentity", () => {
  const ours: AccessConfig = group("encrypted")
  it("accepts a node ID only from the host that authenticated with that node's key", () => {
    const linked = session(bob.publicKey)
    expect(code(ours, hello(2), linked)).toBeUndefined()
    expect(code(ours, hello(1), linked)).toBe("unauthenticated")
    expect(code(ours, hello(3), linked)).toBe("unauthenticated")
    expect(code(ours, hello(2), session(eve.publicKey))).toBe("unauthenticated")
  })

  it("accepts a client only if it authenticated with its claimed key and is authorized", () => {
    const linked = session(eve.publicKey)
    expect(code(ours, hello(0, eve.publicKey), linked)).toBeUndefined()
    expect(code(ours, hello(0, bob.publicKey), linked)).toBe("unauthenticated")
    const closed = group("encrypted", [alice.publicKey])
    expect(code(closed, hello(0, eve.publicKey), linked)).toBe("unauthenticated")
    const alices = session(alice.publicKey)
    expect(code(closed, hello(0, alice.publicKey), alices)).toBeUndefined()
    // Members may also connect as clients.
    const bobs = session(bob.publicKey)
    expect(code(closed, hello(0, bob.publicKey), bobs)).toBeUndefined()
    expect(code(closed, hello(2), bobs)).toBeUndefined()
  })

  it("requires at least the group's security level", () => {
    const strengths: ReadonlyArray<SecurityLevel> = ["plaintext", "encrypted"]
    const taken = strengths.map((security) =>
      strengths.map((strength) => {
        const key = strength === "plaintext" ? undefined : bob.publicKey
        return code(group(security), hello(2), session(key)) === undefined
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
      code(its, hello(0, deriveAnonymousKey(by.publicKey)), session(by.publicKey))
    expect(brought(bob)).toBeUndefined()
    expect(brought(makeSigner())).toBe("unauthenticated")
    expect(brought(bob, ours)).toBe("unauthenticated")
    // Otherwise a Byzantine member could use the sessions of any client whose key it knows.
    for (const other of [eve.publicKey, deriveAnonymousKey(alice.publicKey)])
      expect(code(open, hello(0, other), session(bob.publicKey))).toBe("unauthenticated")
  })
})

describe("makeDialHandshake and makeAcceptHandshake", () => {
  const run = (handshake: Handshake, peerKey?: Uint8Array, versions = [LINK_VERSION]) => {
    const result = handshake.receive({ versions }, peerKey)
    return "code" in result ? result.code : "open"
  }
  const closed = group("encrypted", [eve.publicKey])

  it("negotiate only the supported version", () => {
    const offer = (versions: Array<number>) =>
      run(makeAcceptHandshake([closed]), alice.publicKey, versions)
    expect(offer([2, 3])).toBe("unsupported_version")
    expect(offer([2, LINK_VERSION])).toBe("open")
  })

  it("fail if a different host, or one without a key, answers at the node's address", () => {
    const keys = [bob.publicKey, eve.publicKey, undefined]
    const results = keys.map((key) => run(makeDialHandshake(closed, 2), key))
    expect(results).toEqual(["open", "unauthenticated", "unauthenticated"])
  })

  it("admit only members and authorized clients", () => {
    const keys = [alice.publicKey, eve.publicKey, makeSigner().publicKey, undefined]
    const results = keys.map((key) => run(makeAcceptHandshake([closed]), key))
    expect(results).toEqual(["open", "open", "unauthenticated", "unauthenticated"])
  })

  it("accept any link that some group on the host allows, leaving the rest to channels", () => {
    expect(run(makeAcceptHandshake([group("plaintext"), closed]))).toBe("open")
    expect(code(closed, hello(1), session())).toBe("unauthenticated")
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
