import { expect, it } from "vitest"
import { digestMessage } from "./signedMessage.ts"

it("a cached digest is not reused for another message with the same body", () => {
  const message = { lane: "a", index: 1, method: 1, round: 0, author: 1, body: Uint8Array.of(1) }
  expect(digestMessage(message)).toBe(digestMessage({ ...message }))
  const changes = [{}, { lane: "b" }, { index: 2 }, { method: 2 }, { round: 1 }, { author: 2 }]
  const digests = changes.map((change) => String(digestMessage({ ...message, ...change })))
  expect(new Set(digests).size).toBe(changes.length)
})
