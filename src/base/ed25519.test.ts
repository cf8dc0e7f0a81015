/** Tests the Ed25519 key and signature edge cases on which libraries disagree. */
import { createHash, createPrivateKey } from "node:crypto"
import { ED25519_TORSION_SUBGROUP, ed25519 } from "@noble/curves/ed25519.js"
import { describe, expect, it } from "vitest"
import { generateKey, parseSigner, verify } from "../platform-node/keys/nodeKeys.ts"
import { encodeLane, makeSessionKey } from "../wire/messages/laneKey.ts"
import { computeSessionDigest, makePhaseJob, makeProofJobs } from "../wire/signedBytes.ts"
import { isSmallOrder } from "./ed25519.ts"

const P = 2n ** 255n - 19n
const L = 2n ** 252n + 27742317777372353535851937790883648493n
const makeBytes = (value: bigint): Uint8Array =>
  Uint8Array.from({ length: 32 }, (_, i) => Number((value >> BigInt(8 * i)) & 255n))
const toBigInt = (bytes: Uint8Array): bigint =>
  bytes.reduceRight((sum, byte) => sum * 256n + BigInt(byte), 0n)
const sha512 = (...parts: ReadonlyArray<Uint8Array>): Uint8Array =>
  createHash("sha512").update(Buffer.concat(parts)).digest()

const power = (base: bigint, exponent: bigint): bigint => {
  let result = 1n
  for (let [b, e] = [base, exponent]; e > 0n; e >>= 1n, b = (b * b) % P) {
    if (e & 1n) result = (result * b) % P
  }
  return result
}
const divide = (a: bigint, b: bigint): bigint => (((a * power(b, P - 2n)) % P) + P) % P
const D = divide(-121665n, 121666n)
/** Whether 8 times the point with this y coordinate is the identity. @source RFC 8032, 5.1.4 */
const hasSmallOrder = (of: bigint): boolean => {
  let y = of % P
  let xx = divide(y * y - 1n, D * y * y + 1n)
  for (let i = 0; i < 3; i++) {
    const dxxyy = (D * xx * y * y) % P
    const next = divide(y * y + xx, 1n - dxxyy)
    xx = divide(4n * xx * y * y, (1n + dxxyy) ** 2n)
    y = next
  }
  return y === 1n
}

/** Signs as in RFC 8032, but with a given R, which is the identity point by default. */
const signWithR = (seed: Uint8Array, message: Uint8Array, r = makeBytes(1n), nonce = 0n) => {
  const pkcs8 = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), seed])
  const key = createPrivateKey({ key: pkcs8, format: "der", type: "pkcs8" })
  const signer = parseSigner(key.export({ type: "pkcs8", format: "pem" }).toString())!
  const secret = sha512(seed).slice(0, 32)
  secret[0]! &= 248
  secret[31] = (secret[31]! & 127) | 64
  const k = toBigInt(sha512(r, signer.publicKey, message)) % L
  const s = makeBytes((nonce + k * toBigInt(secret)) % L)
  return { signer, signature: new Uint8Array([...r, ...s]) }
}

const verifyWithNoble: typeof verify = (key, message, signature) => {
  try {
    // Without `zip215: false`, noble accepts the non-canonical encodings that RFC 8032 rejects.
    return ed25519.verify(signature, message, key, { zip215: false })
  } catch {
    return false
  }
}

const scope = { digest: new Uint8Array(32).fill(7), epoch: 0 }
const seed = new Uint8Array(32).fill(5)

describe("small-order points", () => {
  it("are detected in every encoding, without false positives", () => {
    const root = toBigInt(
      Buffer.from("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05", "hex")
    )
    const near = Array.from({ length: 19 }, (_, i) => [BigInt(i), P + BigInt(i), P - BigInt(i + 1)])
    for (const y of [...near.flat(), root, P - root, root + 1n]) {
      for (const sign of [0n, 1n << 255n]) {
        expect(isSmallOrder(makeBytes(y + sign)), String(y)).toBe(hasSmallOrder(y))
      }
    }
    const { publicKey } = generateKey()
    expect(isSmallOrder(new Uint8Array(Buffer.from(publicKey, "hex")))).toBe(false)
  })

  it("are rejected as a signature's R, although some OpenSSL versions accept them", () => {
    const { signer } = signWithR(seed, scope.digest)
    const keys = new Map([[3, signer.publicKey]])
    const word = { lane: "slots", index: 1, method: 1, round: 0, author: 3, body: scope.digest }
    const proofs = { scope, keys }
    const { message } = makePhaseJob(proofs, { ...word, signature: new Uint8Array(64).fill(9) })!
    const { signature } = signWithR(seed, message)
    expect(makePhaseJob(proofs, { ...word, signature })).toBeUndefined()
    const good = makePhaseJob(proofs, { ...word, signature: signer.sign(message) })!
    expect(verify(good.key, good.message, good.signature)).toBe(true)
  })

  it("are rejected as client keys", () => {
    const clientKey = makeBytes(1n)
    const nonce = new Uint8Array(16)
    const session = encodeLane(
      makeSessionKey(9, computeSessionDigest(clientKey, scope.digest, nonce, 9))
    )
    const request = { kind: "request", session, index: 1, method: 1, body: nonce } as const
    const signature = new Uint8Array(64).fill(9)
    const proof = { ...request, clientKey, nonce, signature }
    expect(makeProofJobs({ scope, keys: new Map() }, proof)).toBeUndefined()
  })
})

describe.each([
  ["node:crypto", verify],
  ["noble", verifyWithNoble]
])("verification with %s", (_, verify) => {
  const message = scope.digest
  const { signer } = signWithR(seed, message)
  const signature = signer.sign(message)

  it("accepts a signature only for its own message and key", () => {
    expect(verify(signer.publicKey, message, signature)).toBe(true)
    expect(verify(signer.publicKey, seed, signature)).toBe(false)
    expect(verify(ed25519.getPublicKey(message), message, signature)).toBe(false)
  })

  it("rejects a signature with an unreduced S or a flipped sign bit in R", () => {
    const s = toBigInt(signature.subarray(32))
    for (const times of [1n, 2n, 7n]) {
      const longer = new Uint8Array([...signature.subarray(0, 32), ...makeBytes(s + times * L)])
      expect(verify(signer.publicKey, message, longer)).toBe(false)
    }
    const other = signature.slice()
    other[31]! ^= 0x80
    expect(verify(signer.publicKey, message, other)).toBe(false)
  })

  it("rejects non-canonical encodings of R", () => {
    for (const r of [P + 1n, 1n + (1n << 255n)]) {
      const signed = signWithR(seed, message, makeBytes(r))
      expect(verify(signer.publicKey, message, signed.signature)).toBe(false)
    }
  })

  it("rejects a key that is not on the curve, and inputs of the wrong length", () => {
    for (const key of [makeBytes(2n), signer.publicKey.subarray(1), new Uint8Array()])
      expect(verify(key, message, signature)).toBe(false)
    for (const wrong of [signature.subarray(1), new Uint8Array([...signature, 0])])
      expect(verify(signer.publicKey, message, wrong)).toBe(false)
  })
})

describe("noble, unlike node:crypto,", () => {
  const torsion = ED25519_TORSION_SUBGROUP.map((hex) => ed25519.Point.fromHex(hex))

  // Nodes must agree on every verdict, and therefore must not verify with noble.
  it("accepts an R with a small-order component", () => {
    for (const point of torsion.filter((it) => !it.is0())) {
      const r = ed25519.Point.BASE.multiply(7n).add(point).toBytes()
      const { signer, signature } = signWithR(seed, scope.digest, r, 7n)
      expect(verify(signer.publicKey, scope.digest, signature)).toBe(false)
      expect(verifyWithNoble(signer.publicKey, scope.digest, signature)).toBe(true)
    }
  })

  it("rejects every small-order key without relying on isSmallOrder", () => {
    const forged = new Uint8Array([...ed25519.Point.BASE.toBytes(), ...makeBytes(1n)])
    for (const key of torsion.map((point) => point.toBytes())) {
      expect(isSmallOrder(key)).toBe(true)
      expect(verifyWithNoble(key, scope.digest, forged)).toBe(false)
    }
  })
})
