/** Fuzzes the decoders for fetch requests, fetch replies and blob manifests. */
import * as fc from "fast-check"
import { LIMITS } from "../../src/base/limits.ts"
import {
  decodeFetchReply,
  decodeFetchRequest,
  encodeFetchReply,
  encodeFetchRequest
} from "../../src/runtime/host/fetchMessage.ts"
import { Offers } from "../../src/server/transfer/offers.ts"
import { getChunkDigest, makeBlob, parseChunkEnds } from "../../src/state/blob.ts"
import { arbBytes } from "../support/models/messages.ts"
import type { Target } from "./fuzz.ts"
import { roundTrip } from "./roundTrip.ts"

const LENGTH = 50
const blob = makeBlob(new Uint8Array(LENGTH).fill(7), 16)

const call = fc.record({
  digest: fc.oneof(arbBytes(32), fc.constant(blob.digest)),
  manifest: fc.boolean(),
  offset: fc.integer({ min: 0, max: 60 }),
  length: fc.integer({ min: 0, max: 60 })
})
const arbReply = fc.oneof(
  fc.record({ kind: fc.constant("ok" as const), bytes: fc.uint8Array({ maxLength: 40 }) }),
  fc.constant({ kind: "not_offered" as const }),
  fc.record({ kind: fc.constant("throttled" as const), waitMs: fc.nat(100_000) })
)

const calls: Target = {
  name: "fetch call",
  cost: 4,
  corpus: async (seed) => (await fc.sample(call, { seed, numRuns: 300 })).map(encodeFetchRequest),
  run: (bytes) => {
    const read = roundTrip(bytes, decodeFetchRequest, encodeFetchRequest)
    const asked = decodeFetchRequest(bytes)
    if (asked === undefined) return read
    const store = new Offers(LIMITS)
    store.offer(1, blob, 0)
    const given = store.serve(1, asked, 0)
    if (given.kind === "ok" && given.bytes.length > blob.manifest.length)
      throw new Error("too much")
    return read
  }
}

const replyTarget: Target = {
  name: "fetch answer",
  cost: 4,
  corpus: async (seed) => (await fc.sample(arbReply, { seed, numRuns: 300 })).map(encodeFetchReply),
  run: (bytes) => roundTrip(bytes, decodeFetchReply, encodeFetchReply)
}

const lists: Target = {
  name: "blob list",
  cost: 1,
  corpus: () =>
    [1, 7, 16, 49, 50, 51].map(
      (size) => makeBlob(new Uint8Array(LENGTH).fill(size), size).manifest
    ),
  run: (bytes) => {
    const ends = parseChunkEnds(bytes, LENGTH, LENGTH)
    if (ends === undefined) return false
    if (getChunkDigest(bytes, ends.length - 1).length !== 32)
      throw new Error("a chunk without a digest")
    return true
  }
}

export const FETCH_TARGETS: ReadonlyArray<Target> = [calls, replyTarget, lists]
