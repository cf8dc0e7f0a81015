import { expect, it } from "vitest"
import { Prng } from "../../base/prng.ts"
import { decodeSession, SESSION_BYTES } from "./laneKey.ts"

it("decodeSession distinguishes IDs that differ in a single byte, whatever it has cached", () => {
  const random = new Prng(1)
  const id = new Uint8Array(SESSION_BYTES)
  for (let i = 0; i < 1_000; i++) {
    expect(decodeSession(Uint8Array.of(9, ...id, 9), 1)).toBe(String.fromCharCode(...id))
    id[random.below(SESSION_BYTES)] = random.pick([0, 1, 255])
  }
})
