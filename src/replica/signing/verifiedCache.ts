import { bytesEqual } from "../../base/bytes.ts"
import type { VerifyJob } from "../../base/ports.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import { ownsSession, type SigningScope } from "../../wire/signedBytes.ts"

/** Memory for an entry in addition to the signed bytes. */
const ENTRY_BYTES = 512

/**
 * The latest valid signatures. Proofs repeat them: a node gets a client's request from the client,
 * and again in the proposal of a leader. When half of the room is full, the older half goes.
 */
export class VerifiedCache {
  private newer = new Map<number, VerifyJob>()
  private older = new Map<number, VerifyJob>()
  /** The memory that the newer ones take. */
  private bytes = 0
  private readonly bytesMax: number

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  has(job: VerifyJob): boolean {
    const name = toCacheKey(job.signature)
    const known = this.newer.get(name) ?? this.older.get(name)
    return known !== undefined && isSameJob(known, job)
  }

  add({ key, message, signature }: VerifyJob): void {
    const bytes = ENTRY_BYTES + message.length
    if (bytes > this.bytesMax / 2) return
    if (this.bytes + bytes > this.bytesMax / 2) {
      this.older = this.newer
      this.newer = new Map()
      this.bytes = 0
    }
    this.newer.set(toCacheKey(signature), { key, message, signature })
    this.bytes += bytes
  }
}

export const isSameJob = (a: VerifyJob, b: VerifyJob): boolean =>
  bytesEqual(a.signature, b.signature) &&
  bytesEqual(a.key, b.key) &&
  bytesEqual(a.message, b.message)

/**
 * A number that few signatures share. Those of one tree begin with the same 64 bytes, and differ in
 * the digests behind them.
 */
const toCacheKey = (signature: Uint8Array): number =>
  (signature[0]! | (signature[1]! << 8) | (signature[2]! << 16)) * 2 ** 24 +
  ((signature[3]! ^ (signature[64] ?? 0)) |
    ((signature[4]! ^ (signature[65] ?? 0)) << 8) |
    ((signature[5]! ^ (signature[66] ?? 0)) << 16))

const SESSIONS_MAX = 4096

/** The latest sessions whose client is known, so that a node need not find it for each request. */
export class SessionOwnerCache {
  private readonly owners = new Map<
    LaneKey,
    { readonly key: Uint8Array; readonly nonce: Uint8Array }
  >()
  private readonly scope: SigningScope

  constructor(scope: SigningScope) {
    this.scope = scope
  }

  readonly ownsSession: typeof ownsSession = (_, session, key, nonce) => {
    const owner = this.owners.get(session)
    if (owner !== undefined && bytesEqual(owner.key, key) && bytesEqual(owner.nonce, nonce))
      return true
    if (!ownsSession(this.scope, session, key, nonce)) return false
    if (this.owners.size >= SESSIONS_MAX) this.owners.delete(this.owners.keys().next().value!)
    this.owners.set(session, { key, nonce })
    return true
  }
}
