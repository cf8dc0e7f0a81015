/** Encodes and decodes the state transfer messages, which fetch one byte range of a snapshot. */
import { create, toBinary } from "@bufbuild/protobuf"
import {
  FetchReply_Outcome,
  FetchReplySchema,
  FetchRequestSchema
} from "../../../gen/quorate/v1/link_pb.ts"
import type { FetchRange, RangeReply } from "../../server/transfer/offers.ts"
import { decodeStrict } from "../../wire/decodeStrict.ts"

/** The maximum encoded size of a request, and of a reply excluding its range. */
export const FETCH_HEADER_BYTES_MAX = 64

const { OK, NOT_OFFERED, THROTTLED } = FetchReply_Outcome
const OUTCOME = { ok: OK, not_offered: NOT_OFFERED, throttled: THROTTLED }

export const encodeFetchRequest = ({ offset, ...range }: FetchRange): Uint8Array =>
  toBinary(FetchRequestSchema, create(FetchRequestSchema, { ...range, offset: BigInt(offset) }))

/** Returns `undefined` if the request is malformed. */
export const decodeFetchRequest = (bytes: Uint8Array): FetchRange | undefined => {
  const request = decodeStrict(FetchRequestSchema, bytes)
  if (request === undefined) return undefined
  const { digest, manifest, offset, length } = request
  return { digest, manifest, offset: Number(offset), length }
}

export const encodeFetchReply = ({ kind, ...fields }: RangeReply): Uint8Array =>
  toBinary(FetchReplySchema, create(FetchReplySchema, { outcome: OUTCOME[kind], ...fields }))

/** Returns `undefined` if the reply is malformed. */
export const decodeFetchReply = (bytes: Uint8Array): RangeReply | undefined => {
  const reply = decodeStrict(FetchReplySchema, bytes)
  if (reply?.outcome === OK) return { kind: "ok", bytes: reply.bytes }
  if (reply?.outcome === NOT_OFFERED) return { kind: "not_offered" }
  return reply?.outcome === THROTTLED ? { kind: "throttled", waitMs: reply.waitMs } : undefined
}
