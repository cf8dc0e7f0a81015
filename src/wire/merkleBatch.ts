/**
 * Amortizes the cost of signatures by signing a batch of messages at once.
 *
 * The message digests form the leaves of a Merkle tree, and the author signs only the root. Each
 * message carries the root's signature followed by its authentication path, so it can be verified
 * on its own. Once a node has verified one message of a batch, the others cost only hashing.
 * Section 15 of docs/reference/wire-protocol.md specifies the layout.
 *
 * @source Merkle, A digital signature based on a conventional encryption function, CRYPTO 1987
 */
import { concatBytes, encodeAscii, NO_BYTES } from "../base/bytes.ts"
import type { VerifyJob } from "../base/ports.ts"
import { sha256 } from "../base/sha256.ts"

/** The size of the Ed25519 signature that precedes the authentication path. */
export const SIGNATURE_BYTES = 64
const HEIGHT_MAX = 8
/** The maximum number of messages that one signature covers. */
export const BATCH_SIZE_MAX = 2 ** HEIGHT_MAX

const DIGEST_BYTES = 32
export const SIGNATURE_BYTES_MAX = SIGNATURE_BYTES + HEIGHT_MAX * DIGEST_BYTES

/** The domain separation tag, with the format version. It is not a prefix of any other such tag. */
const TAG = encodeAscii("quorate-branch/1")

/** A reusable inner node, which is hashed again only if its children have changed. */
class Branch {
  /** The tag, the lower digest, and then the higher digest. */
  private readonly scratch = concatBytes(TAG, new Uint8Array(2 * DIGEST_BYTES))
  private cachedBytes: Uint8Array | undefined
  private cachedDigest: Uint8Array | undefined

  /**
   * Sets the children in sorted order, so that paths need no direction bits.
   * @param offset the position of the second child's digest in `b`
   */
  set(a: Uint8Array, b: Uint8Array, offset = 0): this {
    let at = 0
    while (at < DIGEST_BYTES && a[at] === b[offset + at]) at++
    const isSorted = at === DIGEST_BYTES || a[at]! < b[offset + at]!
    this.write(TAG.length + (isSorted ? 0 : DIGEST_BYTES), a, 0)
    this.write(TAG.length + (isSorted ? DIGEST_BYTES : 0), b, offset)
    return this
  }

  private write(at: number, source: Uint8Array, offset: number): void {
    const { scratch } = this
    let i = 0
    while (i < DIGEST_BYTES && scratch[at + i] === source[offset + i]) i++
    if (i < DIGEST_BYTES) this.cachedBytes = this.cachedDigest = undefined
    for (; i < DIGEST_BYTES; i++) scratch[at + i] = source[offset + i]!
  }

  /** The encoded node, which later calls to {@link set} leave unchanged. */
  get bytes(): Uint8Array {
    return (this.cachedBytes ??= this.scratch.slice())
  }
  get digest(): Uint8Array {
    return (this.cachedDigest ??= sha256(this.scratch))
  }
}

/** The last path that was hashed, which may be forged. Consecutive messages share most of it. */
const lastPath = /* @__PURE__ */ Array.from({ length: HEIGHT_MAX }, () => new Branch())
/** The scratch branch that `buildMerkleBatch` uses to hash inner nodes. */
const builder = new Branch()

/** Checks only the length: an Ed25519 signature, followed by one digest per tree level. */
export const isSignature = ({ length }: Uint8Array): boolean =>
  length >= SIGNATURE_BYTES &&
  length <= SIGNATURE_BYTES_MAX &&
  (length - SIGNATURE_BYTES) % DIGEST_BYTES === 0

/**
 * Converts the verification job for one message into a plain Ed25519 verification job. For a
 * message in a batch, the author signed the tree's root, so the root is recomputed from the message
 * and its authentication path. A message without a path, which includes every threshold-signed
 * message, was signed directly.
 */
export const toRootJob = (job: VerifyJob): VerifyJob => {
  const { key, signature } = job
  if (signature.length <= SIGNATURE_BYTES) return job
  let branch = lastPath[0]!.set(sha256(job.message), signature, SIGNATURE_BYTES)
  for (let height = 1; SIGNATURE_BYTES + height * DIGEST_BYTES < signature.length; height++)
    branch = lastPath[height]!.set(
      branch.digest,
      signature,
      SIGNATURE_BYTES + height * DIGEST_BYTES
    )
  return { key, message: branch.bytes, signature: signature.subarray(0, SIGNATURE_BYTES) }
}

/** A tree of 1 to `BATCH_SIZE_MAX` messages. */
export interface MerkleBatch {
  /** The bytes to sign. */
  readonly root: Uint8Array
  /** Returns each message's signature, given the signature of the root. */
  readonly signatures: (rootSignature: Uint8Array) => ReadonlyArray<Uint8Array>
}

export const buildMerkleBatch = (messages: ReadonlyArray<Uint8Array>): MerkleBatch => {
  if (messages.length <= 1)
    return {
      root: messages[0] ?? NO_BYTES,
      signatures: (rootSignature) => messages.map(() => rootSignature)
    }
  const levels = [messages.map((message) => sha256(message))]
  for (let level = levels[0]!; level.length > 2; levels.push(level))
    level = computeParentLevel(level)
  const [left, right] = levels.at(-1)!
  return {
    root: builder.set(left!, right!).bytes,
    signatures: (rootSignature) =>
      messages.map((_, i) => concatBytes(rootSignature, ...authPath(levels, i)))
  }
}

/** Hashes the digests in pairs. A final digest without a sibling is promoted unchanged. */
const computeParentLevel = (level: ReadonlyArray<Uint8Array>): Array<Uint8Array> => {
  const next: Array<Uint8Array> = []
  for (let i = 0; i < level.length; i += 2) {
    const sibling = level[i + 1]
    next.push(sibling === undefined ? level[i]! : builder.set(level[i]!, sibling).digest)
  }
  return next
}

/** Returns the sibling digests on the path from a leaf to the root. */
const authPath = (
  levels: ReadonlyArray<ReadonlyArray<Uint8Array>>,
  leafIndex: number
): ReadonlyArray<Uint8Array> =>
  levels.map((level, height) => level[(leafIndex >> height) ^ 1] ?? NO_BYTES)
