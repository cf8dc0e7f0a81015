/**
 * Caches that avoid repeating the cryptographic checks on signatures and session IDs.
 *
 * Invariant: entries are copies. A view would pin the whole frame or slab that it came from, so a
 * Byzantine sender could make each small entry retain a message of the maximum size.
 */
import { bytesEqual, concatBytes } from "../../base/bytes.ts"
import type { VerifyJob } from "../../base/ports.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import { type Keyring, ownsSession, type SigningScope } from "../../wire/signedBytes.ts"

/** An upper bound on the memory that an entry occupies in addition to its message. */
const ENTRY_BYTES = 512

/**
 * A cache of recently verified signatures. Proofs repeat signatures: for example, a node receives a
 * request from the client and again in the leader's proposal. The cache has two generations, and
 * discards the older generation whenever the newer one fills half of the memory budget.
 *
 * An entry is a job exactly as the verifier accepted it. For a Merkle batch that job is the signed
 * root, so a single entry serves all of the batch's messages.
 */
export class VerifiedCache {
  private newer = new Map<number, Entry>()
  private older = new Map<number, Entry>()
  /** The memory that the newer generation occupies. */
  private bytes = 0
  private readonly bytesMax: number

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  has(job: VerifyJob): boolean {
    const cacheKey = toCacheKey(job.signature)
    const known = this.newer.get(cacheKey) ?? this.older.get(cacheKey)
    return known !== undefined && isSameJob(toJob(known), job)
  }

  add({ key, message, signature }: VerifyJob): void {
    const bytes = ENTRY_BYTES + message.length
    if (bytes > this.bytesMax / 2) return
    if (this.bytes + bytes > this.bytesMax / 2) {
      this.older = this.newer
      this.newer = new Map()
      this.bytes = 0
    }
    this.newer.set(toCacheKey(signature), {
      bytes: concatBytes(signature, key, message),
      keyAt: signature.length,
      messageAt: signature.length + key.length
    })
    this.bytes += bytes
  }
}

/** A job in a single array, because each array costs about 200 bytes besides its contents. */
interface Entry {
  readonly bytes: Uint8Array
  readonly keyAt: number
  readonly messageAt: number
}

const toJob = ({ bytes, keyAt, messageAt }: Entry): VerifyJob => ({
  signature: bytes.subarray(0, keyAt),
  key: bytes.subarray(keyAt, messageAt),
  message: bytes.subarray(messageAt)
})

export const isSameJob = (a: VerifyJob, b: VerifyJob): boolean =>
  bytesEqual(a.signature, b.signature) &&
  bytesEqual(a.key, b.key) &&
  bytesEqual(a.message, b.message)

/** Returns a signature's first 48 bits. Collisions are safe, because `has` compares whole jobs. */
const toCacheKey = (signature: Uint8Array): number =>
  (signature[0]! | (signature[1]! << 8) | (signature[2]! << 16)) * 2 ** 24 +
  (signature[3]! | (signature[4]! << 8) | (signature[5]! << 16))

const SESSIONS_MAX = 4096

/**
 * Checks that a session belongs to a client that the group admits, and caches the result. A member
 * can embed any request in a message, so checking the clients of links would not be enough.
 */
export class SessionOwnerCache {
  private readonly owners = new Map<
    LaneKey,
    { readonly key: Uint8Array; readonly nonce: Uint8Array }
  >()
  private readonly scope: SigningScope
  private readonly isListed: Keyring["isListed"]

  constructor(scope: SigningScope, isListed?: Keyring["isListed"]) {
    this.scope = scope
    this.isListed = isListed
  }

  readonly ownsSession: typeof ownsSession = (_, session, key, nonce) => {
    const owner = this.owners.get(session)
    if (owner !== undefined && bytesEqual(owner.key, key) && bytesEqual(owner.nonce, nonce))
      return true
    if (!ownsSession(this.scope, session, key, nonce) || this.isListed?.(key) === false)
      return false
    if (this.owners.size >= SESSIONS_MAX) this.owners.delete(this.owners.keys().next().value!)
    this.owners.set(session, { key: new Uint8Array(key), nonce: new Uint8Array(nonce) })
    return true
  }
}
