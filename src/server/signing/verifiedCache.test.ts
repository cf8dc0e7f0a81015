import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"
import { VerifiedCache } from "./verifiedCache.ts"

const job = (n: number, length = 10) => ({
  key: new Uint8Array(32).fill(1),
  message: new Uint8Array(length).fill(n),
  signature: new Uint8Array(64).fill(n)
})

it("VerifiedCache matches only if the key, message and signature are all identical", () => {
  const known = new VerifiedCache(11_000)
  known.add(job(1))
  expect(known.has(job(1))).toBe(true)
  const others = [
    { ...job(1), key: new Uint8Array(32) },
    { ...job(1), message: new Uint8Array(10) },
    { ...job(1), signature: new Uint8Array(64) }
  ]
  expect(others.some((other) => known.has(other))).toBe(false)
})

it("VerifiedCache evicts its older half at the byte limit and skips oversized entries", () => {
  const known = new VerifiedCache(13_000)
  for (let n = 1; n <= 9; n++) known.add(job(n, 1_000))
  const has = [1, 4, 5, 8, 9].map((n) => known.has(job(n, 1_000)))
  expect(has).toEqual([false, false, true, true, true])
  known.add(job(10, 20_000))
  expect([9, 10].map((n) => known.has(job(n, n === 9 ? 1_000 : 20_000)))).toEqual([true, false])
})

it("VerifiedCache retains no view of the frame that contained a signature", () => {
  const known = new VerifiedCache(11_000)
  const frame = Buffer.alloc(1_000, 1)
  known.add({
    key: frame.subarray(0, 32),
    message: frame.subarray(32, 42),
    signature: frame.subarray(42, 106)
  })
  frame.fill(0)
  expect(known.has(job(1))).toBe(true)
})

it("VerifiedCache occupies no more memory than its limit", () => {
  const script = `
    import { randomBytes } from "node:crypto"
    import { memoryUsage as usage } from "node:process"
    import { VerifiedCache } from "${new URL("verifiedCache.ts", import.meta.url)}"
    const measure = () => (gc(), gc(), usage().heapUsed + usage().arrayBuffers)
    const [cache, before] = [new VerifiedCache(612 * 20_000), measure()]
    for (let n = 0; n < 20_000; n++)
      cache.add({ key: randomBytes(32), message: randomBytes(100), signature: randomBytes(64) })
    console.log((measure() - before) / cache.bytesMax)`
  const share = execFileSync(process.execPath, ["--expose-gc", "--input-type=module", "-e", script])
  expect(Number(share)).toBeLessThan(1)
})
