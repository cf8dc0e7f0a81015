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

  it.each<[string, string, number | string, (i: number) => number | string]>([
    ["a member", "another member", 1, () => 2],
    ["a member", "many clients", 1, (i) => `client ${i}`],
    ["a client", "another client", "ann", () => "bob"],
    ["a client", "many members", "ann", (i) => i + 1]
  ])("verify the batch of %s before most batches of %s", async (_, __, sender, getFlooder) => {
    const signer = makeSigner()
    const message = bytes("message")
    const job: VerifyJob = { key: signer.publicKey, message, signature: signer.sign(message) }
    let ended = 0
    const verifyFive = async (from: number | string) => {
      const valid = await new Promise((done) =>
        nodeVerifier.verify(Array(5).fill(job), done, 5, from)
      )
      expect(valid).toEqual(Array(5).fill(true))
      ended++
    }
    const flood = Array.from({ length: 300 }, (_, i) => verifyFive(getFlooder(i)))
    await verifyFive(sender)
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
