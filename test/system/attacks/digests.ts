/**
 * Runs collision.ts with digests that are 12 bytes shorter in the signature tree. So 2^16 tries do
 * what 2^64 would.
 */
import { registerHooks } from "node:module"

const CUT = 12
const LENGTH = /(?<=DIGEST_BYTES = )\d+/g

registerHooks({
  load: (url, context, next) => {
    const module = next(url, context)
    if (!url.endsWith("/buildMerkleBatch.ts")) return module
    const source = String(module.source).replace(LENGTH, (bytes) => `${Number(bytes) - CUT}`)
    return { ...module, source }
  }
})
await import("./collision.ts")
