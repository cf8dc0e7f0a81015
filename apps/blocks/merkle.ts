/** A Merkle tree, whose root commits to the contents and the position of each fragment. */
import { sha256 } from "quorate"
import type { Fragment } from "../../gen/avid/v1/avid_quorate.ts"

type ProvenLeaf = Pick<Fragment, "root" | "data" | "path">

export const HASH_BYTES = 32
/** Completes a level with an odd number of hashes. No input is known to hash to this value. */
const PADDING = new Uint8Array(HASH_BYTES)

/** Returns each leaf together with the root and the path that proves the leaf's position. */
export const commit = (leaves: ReadonlyArray<Uint8Array>): Array<ProvenLeaf> => {
  const paths = leaves.map((): Array<Uint8Array> => [])
  let level = leaves.map(hashLeaf)
  for (let height = 0; level.length > 1; height++) {
    const hashes = level.length % 2 === 0 ? level : [...level, PADDING]
    for (const [position, path] of paths.entries()) path.push(hashes[(position >> height) ^ 1]!)
    level = Array.from({ length: hashes.length / 2 }, (_, i) =>
      hashPair(hashes[2 * i]!, hashes[2 * i + 1]!)
    )
  }
  return leaves.map((data, position) => ({ root: level[0]!, data, path: paths[position]! }))
}

/** Returns true if `data` is the leaf at `position` in a tree with this root and `count` leaves. */
export const verify = ({ root, data, path }: ProvenLeaf, position: number, count: number) => {
  if (path.length !== Math.ceil(Math.log2(count))) return false
  if (path.some(({ length }) => length !== HASH_BYTES)) return false
  const computed = path.reduce(
    (own, sibling, height) =>
      (position >> height) % 2 === 0 ? hashPair(own, sibling) : hashPair(sibling, own),
    hashLeaf(data)
  )
  return isSameHash(computed, root)
}

export const isSameHash = (a: Uint8Array, b: Uint8Array): boolean =>
  a.length === b.length && a.every((byte, i) => byte === b[i])

// As in RFC 6962, the prefixes prevent an inner node from being passed off as a leaf.
const hashLeaf = (data: Uint8Array): Uint8Array => sha256(Uint8Array.of(0), data)
const hashPair = (left: Uint8Array, right: Uint8Array): Uint8Array =>
  sha256(Uint8Array.of(1), left, right)
