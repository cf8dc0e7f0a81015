/** Tests the Ed25519 keys and signatures that are implemented with `node:crypto`. */
import { generateKeyPairSync } from "node:crypto"
import { describe, expect, it } from "vitest"
import type { Verifier, VerifyJob } from "../../../src/base/ports.ts"
import {
  generateKey,
  makeSigner,
  nodeVerifier,
  parseSigner,
  verify
} from "../../../src/platform-node/keys/nodeKeys.ts"

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const verdicts = (verifier: Verifier, jobs: ReadonlyArray<VerifyJob>) =>
  new Promise<ReadonlyArray<boolean>>((resolve) => verifier.verify(jobs, resolve))

describe("Ed25519 keys", () => {
  it("sign deterministically", () => {
    const signer = makeSigner()
    const signed = signer.sign(bytes("message"))
    expect(signed).toEqual(signer.sign(bytes("message")))
    expect(verify(signer.publicKey, bytes("message"), signed)).toBe(true)
  })

  it("verify each signature of a batch independently", async () => {
    const signer = makeSigner()
    const job = (i: number): VerifyJob => {
      const message = bytes(`message ${i}`)
      return { key: signer.publicKey, message, signature: signer.sign(message) }
    }
    const jobs = Array.from({ length: 80 }, (_, i) => job(i))
    jobs[3] = { ...jobs[3]!, message: bytes("other") }
    jobs[40] = { ...jobs[40]!, key: makeSigner().publicKey }
    jobs[41] = { ...jobs[41]!, key: new Uint8Array(5) }
    jobs[79] = { ...jobs[79]!, signature: new Uint8Array(64) }
    const wrong = (await verdicts(nodeVerifier, jobs)).flatMap((valid, i) => (valid ? [] : [i]))
    expect(wrong).toEqual([3, 40, 41, 79])
  })

  it("verify a small batch without waiting for earlier, larger batches", async () => {
    const signer = makeSigner()
    const message = bytes("message")
    const job: VerifyJob = { key: signer.publicKey, message, signature: signer.sign(message) }
    const ended: Array<number> = []
    const batch = async (length: number): Promise<void> => {
      const valid = await verdicts(nodeVerifier, Array<VerifyJob>(length).fill(job))
      expect(valid).toEqual(Array(length).fill(true))
      ended.push(length)
    }
    await Promise.all([500, 400, 1].map(batch))
    expect(ended[0]).toBe(1)
  })

  it.each([
    ["member", "clients"],
    ["client", "members"]
  ])("verify a %s's batch without waiting for the batches of many %s", async (_, many) => {
    const signer = makeSigner()
    const message = bytes("message")
    const job: VerifyJob = { key: signer.publicKey, message, signature: signer.sign(message) }
    const verifyFive = (isClient: boolean) =>
      new Promise((done) => nodeVerifier.verify(Array(5).fill(job), done, 5, isClient))
    let ended = 0
    const flood = Array.from({ length: 300 }, () =>
      verifyFive(many === "clients").then(() => ended++)
    )
    await verifyFive(many !== "clients")
    expect(ended).toBeLessThan(150)
    await Promise.all(flood)
  })

  it.each([
    ["inline", 4],
    ["on the thread pool", 5]
  ])("verify a single vote %s in a turn with %i signatures", async (where, turnJobs) => {
    const signer = makeSigner()
    const message = bytes("message")
    const job: VerifyJob = { key: signer.publicKey, message, signature: signer.sign(message) }
    let current = "inline"
    const result = new Promise((resolve) =>
      nodeVerifier.verify([job], (valid) => resolve([current, valid]), turnJobs)
    )
    current = "on the thread pool"
    expect(await result).toEqual([where, [true]])
  })

  it("parse from a generated PEM, but not from invalid input or an X25519 key", () => {
    const { privateKey, publicKey } = generateKey()
    expect(publicKey).toMatch(/^[0-9a-f]{64}$/)
    const key = Buffer.from(parseSigner(privateKey)!.publicKey).toString("hex")
    expect(key).toBe(publicKey)
    const other = generateKeyPairSync("x25519").privateKey
    for (const pem of ["", "key", other.export({ type: "pkcs8", format: "pem" }).toString()]) {
      expect(parseSigner(pem)).toBeUndefined()
    }
  })
})
