/** Checks `quorate/bls` against @noble/curves, which shares no code with mcl-wasm. */
import { bls12_381 as noble } from "@noble/curves/bls12-381.js"
import { sha256 } from "@noble/hashes/sha2.js"
import { Effect } from "effect"
import { Bls } from "quorate/bls"
import { afterAll, describe, expect, it } from "vitest"
import type { SignatureShare, ThresholdScheme } from "../base/ports.ts"
import { ThresholdCrypto } from "../runtime/host/ThresholdCrypto.ts"
import { deal } from "./deal.ts"
import { startWorkerScheme } from "./workerScheme.ts"

const CIPHERSUITE = "BLS_SIG_BLS12381G1_XMD:SHA-256_SSWU_RO_POP_"
const { shortSignatures: reference, fields } = noble
const [G1, G2] = [noble.G1.Point, noble.G2.Point]
const toPoint = (message: Uint8Array) => reference.hash(sha256(message), CIPHERSUITE)

const JOBS_MAX = 8
const scheme = await startWorkerScheme(JOBS_MAX)
afterAll(scheme.close)
const verifyNow = await Bls.makeVerify()

const sign = (keyShare: Uint8Array, message: Uint8Array, on: ThresholdScheme = scheme) =>
  new Promise<Uint8Array>((done) => on.sign(keyShare, message, done))
const verify = (key: Uint8Array, message: Uint8Array, signature: Uint8Array) =>
  new Promise<boolean>((done) => scheme.verify({ key, message, signature }, done))
const combine = (shares: ReadonlyArray<SignatureShare>) =>
  new Promise<Uint8Array>((done) => scheme.combine(shares, done))

const MESSAGE = new TextEncoder().encode("round 7")
const MEMBERS = [1, 2, 9, 65_535]
const dealing = await deal(3, MEMBERS)
const signAll = ({ shares }: Awaited<ReturnType<typeof deal>>) =>
  Promise.all(
    [...shares].map(async ([author, { keyShare }]) => ({
      author,
      signature: await sign(keyShare, MESSAGE)
    }))
  )
const shares = await signAll(dealing)
const { keyShare, publicShare } = dealing.shares.get(1)!
const { signature } = shares[0]!

/** Recovers the group's secret key by Lagrange interpolation at 0, without mcl-wasm. */
const recoverSecret = (ids: ReadonlyArray<number>): Uint8Array => {
  const { Fr } = fields
  const terms = ids.map((id) =>
    ids
      .filter((other) => other !== id)
      .map((other) => Fr.div(BigInt(other), Fr.create(BigInt(other - id))))
      .reduce((a, b) => Fr.mul(a, b), Fr.fromBytes(dealing.shares.get(id)!.keyShare))
  )
  return Fr.toBytes(terms.reduce((a, b) => Fr.add(a, b)))
}

describe("threshold signatures, compared with @noble/curves", () => {
  it("have the same public shares and signature shares", () => {
    for (const { author, signature } of shares) {
      const { keyShare, publicShare } = dealing.shares.get(author)!
      expect(publicShare).toEqual(reference.getPublicKey(keyShare).toBytes())
      expect(signature).toEqual(reference.sign(toPoint(MESSAGE), keyShare).toBytes())
    }
  })

  it.each([0, 2 ** 21])("are the same for a message of %i bytes", async (length) => {
    const message = new Uint8Array(length).fill(7)
    const expected = reference.sign(toPoint(message), keyShare).toBytes()
    expect(await sign(keyShare, message)).toEqual(expected)
    expect(await verify(publicShare, message, expected)).toBe(true)
  })

  it("combine into the signature of the group's secret key, from any quorum", async () => {
    const secret = recoverSecret([2, 9, 65_535])
    expect(dealing.publicKey).toEqual(reference.getPublicKey(secret).toBytes())
    const expected = reference.sign(toPoint(MESSAGE), secret).toBytes()
    for (const omitted of [0, ...MEMBERS]) {
      const quorum = shares.filter(({ author }) => author !== omitted).reverse()
      expect(await combine(quorum)).toEqual(expected)
    }
    expect(reference.verify(expected, toPoint(MESSAGE), dealing.publicKey)).toBe(true)
    expect(await verify(dealing.publicKey, MESSAGE, expected)).toBe(true)
  })

  it("do not combine from fewer shares than the threshold", async () => {
    expect(await verify(dealing.publicKey, MESSAGE, await combine(shares.slice(2)))).toBe(false)
  })
})

describe("verification", () => {
  const flip = (bytes: Uint8Array, mask: number) => bytes.with(0, bytes[0]! ^ mask)
  const withX = (x: number, length: number) => new Uint8Array(length).with(0, 0x80).with(-1, x)
  const identity = (length: number) => new Uint8Array(length).with(0, 0xc0)
  /** The signature plus (0, 2), which has order 3. The sum satisfies the pairing equation. */
  const outsideSubgroup = (): Uint8Array => {
    const torsion = new G1(0n, 2n, 1n)
    const { x, y } = G1.fromBytes(signature).add(torsion).toAffine()
    const bytes = fields.Fp.toBytes(x)
    return flip(bytes, 2n * y > fields.Fp.ORDER ? 0xa0 : 0x80)
  }

  it.each<[string, Uint8Array, Uint8Array]>([
    ["another member's share", publicShare, shares[1]!.signature],
    ["a share as the group's signature", dealing.publicKey, signature],
    ["the negated signature", publicShare, flip(signature, 0x20)],
    ["a signature without the compression flag", publicShare, flip(signature, 0x80)],
    ["a signature with the infinity flag", publicShare, flip(signature, 0x40)],
    ["an uncompressed signature", publicShare, G1.fromBytes(signature).toBytes(false)],
    ["a signature outside the subgroup", publicShare, outsideSubgroup()],
    ["a signature that is not on the curve", publicShare, withX(1, 48)],
    ["a coordinate above the modulus", publicShare, new Uint8Array(48).fill(0xff).with(0, 0x9f)],
    ["an empty signature", publicShare, new Uint8Array(0)],
    ["a truncated signature", publicShare, signature.subarray(0, 47)],
    ["a signature with a trailing byte", publicShare, Uint8Array.of(...signature, 0)],
    ["a signature that exceeds the WebAssembly stack", publicShare, new Uint8Array(2 ** 21)],
    ["the identity as key and signature", identity(96), identity(48)],
    ["a key outside the subgroup", withX(2, 96), signature],
    ["an uncompressed key", G2.fromBytes(publicShare).toBytes(false), signature],
    ["an empty key", new Uint8Array(0), signature]
  ])("rejects %s", async (_, key, candidate) => {
    expect(await verify(key, MESSAGE, candidate)).toBe(false)
    expect(verifyNow(key, MESSAGE, candidate)).toBe(false)
  })

  it.each([
    ["is not on the curve", withX(1, 48)],
    ["is the identity", identity(48)],
    ["is negated", flip(signature, 0x20)]
  ])("rejects the combination with a share that %s", async (_, forged) => {
    const combined = await combine(shares.slice(0, 3).with(0, { author: 1, signature: forged }))
    expect(await verify(dealing.publicKey, MESSAGE, combined)).toBe(false)
  })

  it("accepts a signature only for its own message", () => {
    expect(verifyNow(publicShare, MESSAGE, signature)).toBe(true)
    expect(verifyNow(publicShare, MESSAGE.subarray(1), signature)).toBe(false)
  })
})

describe("deal", () => {
  it("draws a new key each time, and supports a threshold of 1", async () => {
    const [first, second] = [await deal(1, [5]), await deal(1, [5])]
    expect(first.publicKey).not.toEqual(second.publicKey)
    expect(verifyNow(first.publicKey, MESSAGE, await combine(await signAll(first)))).toBe(true)
  })

  it.each<[number, Array<number>, string]>([
    [0, [1, 2], "invalid threshold 0: expected 1 to 2"],
    [3, [1, 2], "invalid threshold 3: expected 1 to 2"],
    [2, [0, 1], "invalid members [0, 1]: expected distinct node IDs"],
    [2, [1, 1], "invalid members [1, 1]: expected distinct node IDs"]
  ])("rejects a threshold of %i among %j", (threshold, members, error) =>
    expect(deal(threshold, members)).rejects.toThrow(error)
  )
})

describe("the worker", () => {
  it("leaves the main thread free, which runs only the jobs that exceed the queue", async () => {
    const results: Array<[job: number, isValid: boolean]> = []
    const jobs = Array.from({ length: JOBS_MAX + 1 }, (_, job) => job)
    const finished = jobs.map(
      (job) =>
        new Promise((resolve) => {
          const message = job % 2 === 0 ? MESSAGE : new Uint8Array(1)
          scheme.verify({ key: publicShare, message, signature }, (isValid) =>
            resolve(results.push([job, isValid]))
          )
        })
    )
    expect(results).toEqual([[JOBS_MAX, true]])
    await Promise.all(finished)
    expect(results.slice(1)).toEqual(jobs.slice(0, -1).map((job) => [job, job % 2 === 0]))
  })

  it.each([0, 0xff])("signs with a key share that is filled with %i", async (byte) => {
    expect(await sign(new Uint8Array(32).fill(byte), MESSAGE)).toHaveLength(48)
  })

  it("runs while Bls.layer is in use", async () => {
    const program = ThresholdCrypto.use((on) => Effect.promise(() => sign(keyShare, MESSAGE, on)))
    expect(await Effect.runPromise(Effect.provide(program, Bls.layer))).toEqual(signature)
  })
})
