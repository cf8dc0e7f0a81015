import { Prng } from "../../src/base/prng.ts"

/**
 * Returns pseudorandom ASCII text, which is the same in every run. A repeated letter would contain
 * no chunk boundaries, and so make snapshots slower than they are with real data.
 */
export const makeValue = (bytes: number): string =>
  Buffer.from(new Prng(1).bytes(bytes)).toString("base64").slice(0, bytes)
