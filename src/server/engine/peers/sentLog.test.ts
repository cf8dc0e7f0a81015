import { expect, it } from "vitest"
import { echo } from "../../../../test/support/stepped/engineHelpers.ts"
import { LIMITS } from "../../../base/limits.ts"
import { getMessageBytes, SentLog } from "./sentLog.ts"

it.each([
  ["tiny messages by their memory", 10, LIMITS.sentLogBytesMax, 131_072],
  ["tiny messages in proportion to a higher limit", 10, 2 * LIMITS.sentLogBytesMax, 262_144],
  ["large messages by their size", 1_024 - 64, LIMITS.sentLogBytesMax, 65_536]
])("a sent log limits %s", (_, length, bytesMax, count) => {
  const sent = new SentLog()
  const message = echo(1, { body: new Uint8Array(length) })
  sent.push(message)
  expect(sent.getCapacity(bytesMax) / getMessageBytes(message)).toBe(count)
})
