/** Beside a proven link only its two hosts can make the token of a range, or open the range. */
import { describe, expect, it } from "vitest"
import { nodeCrypto } from "../../../src/platform-node/keys/nodeCrypto.ts"
import {
  FETCH_SEAL_BYTES,
  makePlaintextCredential,
  makeSealedCredential
} from "../../../src/replica/transfer/fetchCipher.ts"
import type { FetchRange } from "../../../src/replica/transfer/offers.ts"

const exporter = nodeCrypto.random(32)
const token = nodeCrypto.random(16)
const range: FetchRange = {
  digest: nodeCrypto.random(32),
  manifest: false,
  offset: 0,
  length: 1000
}
const bytes = nodeCrypto.random(1000)
const pass = (secret = exporter, told = token) => makeSealedCredential(nodeCrypto, secret, told)

describe("a range beside a proven link", () => {
  it("is opened by the other host only", () => {
    const sealed = pass().seal(range, bytes)
    expect(sealed).toHaveLength(bytes.length + FETCH_SEAL_BYTES)
    expect(pass().open(range, sealed)).toEqual(bytes)
    expect(Buffer.from(sealed).includes(Buffer.from(bytes.subarray(0, 16)))).toBe(false)
    expect(pass().open(range, pass().seal(range, new Uint8Array(0)))).toEqual(new Uint8Array(0))
    expect(pass().seal(range, bytes)).not.toEqual(sealed)
  })

  it("has a token from the secret of the link, the same at both hosts", () => {
    expect(pass().token).toEqual(pass().token)
    expect(pass().token).toHaveLength(16)
    expect(pass().token).not.toEqual(token)
    expect(pass(nodeCrypto.random(32)).token).not.toEqual(pass().token)
    expect(pass(exporter, nodeCrypto.random(16)).token).not.toEqual(pass().token)
  })

  it("does not open if it was changed or shortened, or for another range, link or token", () => {
    const sealed = pass().seal(range, bytes)
    for (const at of [0, 5, 12, 500, sealed.length - 1]) {
      const changed = sealed.slice()
      changed[at]! ^= 1
      expect(pass().open(range, changed)).toBeUndefined()
    }
    for (const length of [0, 1, 27, 28, sealed.length - 1]) {
      expect(pass().open(range, sealed.subarray(0, length))).toBeUndefined()
    }
    const others: ReadonlyArray<Partial<FetchRange>> = [
      { digest: nodeCrypto.random(32) },
      { manifest: true },
      { offset: 1 },
      { offset: 2 ** 32 },
      { length: 999 }
    ]
    for (const other of others) {
      expect(pass().open({ ...range, ...other }, sealed)).toBeUndefined()
    }
    expect(pass(nodeCrypto.random(32)).open(range, sealed)).toBeUndefined()
    expect(pass(exporter, nodeCrypto.random(16)).open(range, sealed)).toBeUndefined()
  })
})

describe("a range beside a plaintext link", () => {
  it("is sent as it is, with the token itself", () => {
    const open = makePlaintextCredential(token)
    expect(open.token).toBe(token)
    expect(open.seal(range, bytes)).toBe(bytes)
    expect(open.open(range, bytes)).toBe(bytes)
  })
})
