import { sha256 as nobleSha256 } from "@noble/hashes/sha2.js"

/**
 * Returns the 32-byte SHA-256 digest. It is pure JavaScript, so it also runs in the simulator and
 * in browsers. For large inputs, the host's native hash is about ten times as fast.
 */
export const sha256 = (bytes: Uint8Array): Uint8Array => nobleSha256(bytes)
