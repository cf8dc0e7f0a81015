/** Only the two hosts of an authenticated link can derive its fetch token or decrypt a range. */
import { describe, expect, it } from "vitest"
import { nodeCrypto } from "../../platform-node/keys/nodeCrypto.ts"
import { FETCH_SEAL_BYTES, makePlaintextCredential, makeSealedCredential } from "./fetchCipher.ts"
import type { FetchRange } from "./offers.ts"

const exporter = nodeCrypto.random(32)
const token = nodeCrypto.random(16)
const range: FetchRange = {
  digest: nodeCrypto.random(32),
  manifest: false,
  offset: 0,
  length: 1000
}
const bytes = nodeCrypto.random(1000)
const credential = (secret = exporter, announced = token) =>
  makeSealedCredential(nodeCrypto, secret, announced)

describe("makeSealedCredential", () => {
  it("encrypts a range so that a host with the same link secret can decrypt it", () => {
    const sealed = credential().seal(range, bytes)
    expect(sealed).toHaveLength(bytes.length + FETCH_SEAL_BYTES)
    expect(credential().open(range, sealed)).toEqual(bytes)
    expect(Buffer.from(sealed).includes(Buffer.from(bytes.subarray(0, 16)))).toBe(false)
    expect(credential().open(range, credential().seal(range, new Uint8Array(0)))).toEqual(
      new Uint8Array(0)
    )
    expect(credential().seal(range, bytes)).not.toEqual(sealed)
  })

  it("derives the token deterministically from the link secret and the announced token", () => {
    expect(credential().token).toEqual(credential().token)
    expect(credential().token).toHaveLength(16)
    expect(credential().token).not.toEqual(token)
    expect(credential(nodeCrypto.random(32)).token).not.toEqual(credential().token)
    expect(credential(exporter, nodeCrypto.random(16)).token).not.toEqual(credential().token)
  })

  it("rejects a modified or truncated range, and a different range, link or token", () => {
    const sealed = credential().seal(range, bytes)
    for (const at of [0, 5, 12, 500, sealed.length - 1]) {
      const changed = sealed.slice()
      changed[at]! ^= 1
      expect(credential().open(range, changed)).toBeUndefined()
    }
    for (const length of [0, 1, 27, 28, sealed.length - 1]) {
      expect(credential().open(range, sealed.subarray(0, length))).toBeUndefined()
    }
    const others: ReadonlyArray<Partial<FetchRange>> = [
      { digest: nodeCrypto.random(32) },
      { manifest: true },
      { offset: 1 },
      { offset: 2 ** 32 },
      { length: 999 }
    ]
    for (const other of others) {
      expect(credential().open({ ...range, ...other }, sealed)).toBeUndefined()
    }
    expect(credential(nodeCrypto.random(32)).open(range, sealed)).toBeUndefined()
    expect(credential(exporter, nodeCrypto.random(16)).open(range, sealed)).toBeUndefined()
  })
})

describe("makePlaintextCredential", () => {
  it("passes the token and the range through unchanged", () => {
    const open = makePlaintextCredential(token)
    expect(open.token).toBe(token)
    expect(open.seal(range, bytes)).toBe(bytes)
    expect(open.open(range, bytes)).toBe(bytes)
  })
})
