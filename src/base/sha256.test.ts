import { createHash } from "node:crypto"
import { afterEach, assert, it, vi } from "vitest"

afterEach(() => void vi.restoreAllMocks())

it.each(["native", "portable"])(
  "%s sha256 matches node:crypto for 0 to 300 bytes",
  async (kind) => {
    if (kind === "portable") vi.spyOn(process, "getBuiltinModule").mockReturnValue(undefined)
    // The query creates a new instance of the module, which selects its implementation again.
    const { sha256 } = await import(new URL(`sha256.ts?${kind}`, import.meta.url).href)
    for (let length = 0; length <= 300; length++) {
      const bytes = Uint8Array.from({ length: length + 1 }, (_, i) => i * 31 + length).subarray(1)
      assert.deepEqual(Buffer.from(sha256(bytes)), createHash("sha256").update(bytes).digest())
    }
  }
)
