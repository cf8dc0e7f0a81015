import type { HandlerContext } from "@connectrpc/connect"
import { expect, it } from "vitest"
import { NO_BYTES } from "../../base/bytes.ts"
import type { UnaryReply } from "../../runtime/transport/Transport.ts"
import { StreamResponse } from "./anonymousReplies.ts"

const ITEMS: UnaryReply = { body: NO_BYTES }
const SHUTDOWN: UnaryReply = { body: NO_BYTES, code: "not_ready" }
const toFailure = (tookEffect: "maybe" | "no"): UnaryReply => ({
  body: NO_BYTES,
  code: "unavailable",
  progress: { tookEffect, needed: 1, received: 0 }
})

it.each([
  ["a rejection", [toFailure("no")], "no"],
  ["items and a rejection", [ITEMS, toFailure("no")], "maybe"],
  ["items and a shutdown", [ITEMS, SHUTDOWN], "maybe"],
  ["an unknown outcome and a rejection", [toFailure("maybe"), toFailure("no")], "maybe"]
])("a stream's error reports whether it took effect, after %s", (_, polls, expected) => {
  const response = new StreamResponse({} as HandlerContext)
  for (const poll of polls) response.add(poll)
  expect(response.toError("unavailable", "").metadata.get("quorate-took-effect")).toBe(expected)
})
