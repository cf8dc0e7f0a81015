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
import { bytesEqual, concatBytes, encodeAscii, NO_BYTES } from "../base/bytes.ts"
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

/** A scratch buffer for one inner node: the tag, the lower digest, and then the higher digest. */
const branch = concatBytes(TAG, new Uint8Array(2 * DIGEST_BYTES))

/** Writes two digests into {@link branch} in sorted order, so that paths need no direction bits. */
const setBranch = (a: Uint8Array, b: Uint8Array): void => {
  let at = 0
  while (at < DIGEST_BYTES && a[at] === b[at]) at++
  const isSorted = at === DIGEST_BYTES || a[at]! < b[at]!
  branch.set(isSorted ? a : b, TAG.length)
  branch.set(isSorted ? b : a, TAG.length + DIGEST_BYTES)
}

/**
 * The inner node that was hashed last at each height, and its digest. Consecutive messages of one
 * tree share most of their path to the root, so this cache avoids hashing those nodes repeatedly.
 */
const branchCache = Array.from({ length: HEIGHT_MAX }, () => ({
  branch: branch.slice(),
  digest: sha256(branch)
}))

const hashBranch = (height: number): Uint8Array => {
  const last = branchCache[height]!
  if (!bytesEqual(last.branch, branch)) {
    last.branch.set(branch)
    last.digest = sha256(branch)
  }
  return last.digest
}

/** Checks only the length: an Ed25519 signature, followed by one digest per tree level. */
export const isSignature = ({ length }: Uint8Array): boolean =>
  length >= SIGNATURE_BYTES &&
  length <= SIGNATURE_BYTES_MAX &&
  (length - SIGNATURE_BYTES) % DIGEST_BYTES === 0

/**
 * Converts the verification job for one message into a plain Ed25519 verification job. For a
 * message in a batch, the author signed the tree's root, so the root is recomputed from the message
 * and its authentication path. A message without a path was signed directly.
 */
export const toRootJob = (job: VerifyJob): VerifyJob => {
  const { key, message, signature } = job
  if (signature.length === SIGNATURE_BYTES) return job
  const path = signature.subarray(SIGNATURE_BYTES)
  for (let height = 0; height * DIGEST_BYTES < path.length; height++) {
    const digest = height === 0 ? sha256(message) : hashBranch(height)
    setBranch(digest, path.subarray(height * DIGEST_BYTES, (height + 1) * DIGEST_BYTES))
  }
  return { key, message: branch.slice(), signature: signature.subarray(0, SIGNATURE_BYTES) }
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
  setBranch(left!, right!)
  return {
    root: branch.slice(),
    signatures: (rootSignature) =>
      messages.map((_, i) => concatBytes(rootSignature, ...authPath(levels, i)))
  }
}

/** Hashes the digests in pairs. A final digest without a sibling is promoted unchanged. */
const computeParentLevel = (level: ReadonlyArray<Uint8Array>): Array<Uint8Array> => {
  const next: Array<Uint8Array> = []
  for (let i = 0; i < level.length; i += 2) {
    const sibling = level[i + 1]
    if (sibling !== undefined) setBranch(level[i]!, sibling)
    next.push(sibling === undefined ? level[i]! : sha256(branch))
  }
  return next
}

/** Returns the sibling digests on the path from a leaf to the root. */
const authPath = (
  levels: ReadonlyArray<ReadonlyArray<Uint8Array>>,
  leafIndex: number
): ReadonlyArray<Uint8Array> =>
  levels.flatMap((level, height) => level[(leafIndex >> height) ^ 1] ?? [])
