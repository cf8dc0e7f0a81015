import { sha256 as portableSha256 } from "@noble/hashes/sha2.js"
import { LARGE_BYTES_MIN } from "./buffers.ts"
import { concatAll, sumLengths } from "./bytes.ts"
import { nativeCreateHash, nativeHash } from "./native.ts"

/** Returns the 32-byte SHA-256 digest, using the native implementation if the host has one. */
export const sha256 = (bytes: Uint8Array): Uint8Array => {
  if (nativeHash === undefined) return portableSha256(bytes)
  // Allocating a `Buffer` for the result would cost more than hashing a short message.
  const text = nativeHash("sha256", bytes, "latin1")
  const digest = new Uint8Array(text.length)
  for (let i = 0; i < digest.length; i++) digest[i] = text.charCodeAt(i)
  return digest
}

/**
 * Returns the SHA-256 digest (32 bytes) of the concatenated parts. It is synchronous and also runs
 * in browsers, so handlers can call it. On Node.js, it uses the native implementation and does not
 * copy large inputs.
 */
export const sha256Parts = (...parts: ReadonlyArray<Uint8Array>): Uint8Array => {
  if (nativeCreateHash === undefined || sumLengths(parts) < LARGE_BYTES_MIN)
    return sha256(concatAll(parts))
  const hasher = nativeCreateHash("sha256")
  for (const part of parts) hasher.update(part)
  return new Uint8Array(hasher.digest())
}
