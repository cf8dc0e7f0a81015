/**
 * Implements Ed25519 keys and signatures with `node:crypto`. A node verifies signatures inline if
 * it has only a few, and otherwise on the Node.js thread pool.
 */
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  sign,
  verify as verifyOne
} from "node:crypto"
import { toHex } from "../../base/bytes.ts"
import { Fifo } from "../../base/fifo.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Signer, Verifier, VerifyJob } from "../../base/ports.ts"
import { SIGNATURE_BYTES } from "../../wire/merkleBatch.ts"

/** The key that `keygen` writes next to a group file, and that clients use by default. */
export const CLIENT_KEY_FILE = "client.pem"

/** @inline */
type GeneratedKey = {
  /** The private key in PKCS #8 PEM format. Store it in the file that the `key` option names. */
  readonly privateKey: string
  /** The public key as 64 hexadecimal digits, which is the form that a group file uses. */
  readonly publicKey: string
}

/**
 * Generates an Ed25519 key pair for a client, a shared host or a node that is not durable.
 *
 * @example
 * ```ts
 * import { writeFileSync } from "node:fs"
 * import { NodeGroup } from "quorate/platform-node"
 *
 * const { privateKey, publicKey } = NodeGroup.generateKey()
 * writeFileSync("node-1.pem", privateKey, { mode: 0o600 })
 * ```
 */
export const generateKey = (): GeneratedKey => {
  const { privateKey, publicKey } = generateKeyPairSync("ed25519")
  return {
    privateKey: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
    publicKey: toHex(exportRawKey(publicKey))
  }
}

/** Generates an ephemeral key for a client that signs its requests. The key is never stored. */
export const makeSigner = (): Signer => toSigner(generateKeyPairSync("ed25519").privateKey)

/** The PKCS #8 encoding of an Ed25519 private key, up to its 32-byte seed (RFC 8410, section 7). */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b657004220420", "hex")

export const deriveSigner = (seed: Uint8Array): Signer =>
  toSigner(
    createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, seed]), format: "der", type: "pkcs8" })
  )

/**
 * Like `createPrivateKey`, but tries twice. A corrupt TLS record on any connection leaves an error
 * in OpenSSL's queue, which makes the next call fail even for a valid key. That call clears it.
 */
export const parsePrivateKey = (pem: string): KeyObject => {
  try {
    return createPrivateKey(pem)
  } catch {
    return createPrivateKey(pem)
  }
}

/** Parses a private key. Returns `undefined` unless it is an Ed25519 key in PEM format. */
export const parseSigner = (pem: string): Signer | undefined => {
  try {
    const key = parsePrivateKey(pem)
    return key.asymmetricKeyType === "ed25519" ? toSigner(key) : undefined
  } catch {
    return undefined
  }
}

const toSigner = (key: KeyObject): Signer => ({
  publicKey: exportRawKey(createPublicKey(key)),
  sign: (message) => new Uint8Array(sign(null, message, key)),
  exportPrivateKey: () => key.export({ type: "pkcs8", format: "pem" }).toString()
})

/**
 * Verifies an Ed25519 signature synchronously, which takes about 0.1 ms. Pass this function to
 * `Proof.verifyCertificate` or `Proof.verifyEvidence`.
 *
 * @param key the signer's public key, 32 bytes
 * @param message the signed bytes
 * @param signature the signature, 64 bytes
 * @returns false if the signature does not match, or if the key or the signature is malformed
 */
export const verify = (key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean => {
  const publicKey = importPublicKey(key)
  if (publicKey === undefined || signature.length !== SIGNATURE_BYTES) return false
  return verifyOne(null, message, publicKey, signature)
}

/** The most signatures to verify inline per turn. Waking a thread costs about one verification. */
const INLINE_VERIFY_MAX = 4

export const nodeVerifier: Verifier = {
  verifySync: ({ key, message, signature }) => verify(key, message, signature),
  verify: (jobs, done, turnJobs = jobs.length, sender = 0) => {
    if (turnJobs <= INLINE_VERIFY_MAX) return done(jobs.map(nodeVerifier.verifySync))
    const queues = typeof sender === "string" ? clientQueues : memberQueues
    const queue = queues.get(sender) ?? new Fifo<Task>()
    const results = new Array<boolean>(jobs.length)
    let left = jobs.length
    for (const [i, job] of jobs.entries()) {
      const onResult = (isValid: boolean): void => {
        results[i] = isValid
        if (--left === 0) done(results)
      }
      queue.push({ job, onResult })
      queues.set(sender, queue)
    }
    fillThreadPool()
  }
}

interface Task {
  readonly job: VerifyJob
  readonly onResult: (isValid: boolean) => void
}

/** Limits the verifications in the thread pool, so that disk writes do not queue behind them. */
const IN_FLIGHT_MAX = 32
let inFlight = 0
/** The senders that have tasks, in the order of their turns. */
const memberQueues = new Map<NodeId | string, Fifo<Task>>()
const clientQueues: typeof memberQueues = new Map()
/** Members and clients alternate while both have tasks. */
let isClientsTurn = false

const takeTask = (): Task | undefined => {
  isClientsTurn = memberQueues.size === 0 || (!isClientsTurn && clientQueues.size > 0)
  const queues = isClientsTurn ? clientQueues : memberQueues
  const [first] = queues
  if (first === undefined) return undefined
  const [sender, queue] = first
  queues.delete(sender)
  if (queue.length > 1) queues.set(sender, queue)
  return queue.shift()
}

const fillThreadPool = (): void => {
  while (inFlight < IN_FLIGHT_MAX) {
    const task = takeTask()
    if (task === undefined) return
    inFlight++
    const finish = (isValid: boolean): void => {
      inFlight--
      fillThreadPool()
      task.onResult(isValid)
    }
    const { key, message, signature } = task.job
    const publicKey = importPublicKey(key)
    if (publicKey === undefined) setImmediate(finish, false)
    else verifyOne(null, message, publicKey, signature, (error, valid) => finish(!error && valid))
  }
}

const RAW = { kty: "OKP", crv: "Ed25519" } as const
/** Returns the 32 bytes of a public key. */
export const exportRawKey = (publicKey: KeyObject): Uint8Array =>
  new Uint8Array(Buffer.from(publicKey.export({ format: "jwk" }).x!, "base64url"))

/** The capacity of the public key cache. An entry takes about 200 bytes. */
const KEYS_MAX = 4096
const keyCache = new Map<string, KeyObject>()

const importPublicKey = (raw: Uint8Array): KeyObject | undefined => {
  const x = Buffer.from(raw).toString("base64url")
  const cached = keyCache.get(x)
  if (cached !== undefined) return cached
  try {
    const key = createPublicKey({ key: { ...RAW, x }, format: "jwk" })
    if (keyCache.size >= KEYS_MAX) keyCache.delete(keyCache.keys().next().value!)
    keyCache.set(x, key)
    return key
  } catch {
    return undefined
  }
}
