/** Encodes and decodes the state transfer messages, which fetch one byte range of a snapshot. */
import { create, toBinary } from "@bufbuild/protobuf"
import {
  type FetchReply,
  FetchReply_Outcome,
  FetchReplySchema,
  type FetchRequest,
  FetchRequestSchema
} from "../../../gen/quorate/v1/link_pb.ts"
import type { FetchRange, RangeReply } from "../../server/transfer/offers.ts"
import { decodeStrict } from "../../wire/decodeStrict.ts"

/** The maximum encoded size of a request, and of a reply excluding its range. */
export const FETCH_HEADER_BYTES_MAX = 64

const { OK, NOT_OFFERED, THROTTLED } = FetchReply_Outcome
const OUTCOME = { ok: OK, not_offered: NOT_OFFERED, throttled: THROTTLED }

export const toFetchRequest = ({ offset, ...range }: FetchRange): FetchRequest =>
  create(FetchRequestSchema, { ...range, offset: BigInt(offset) })
export const fromFetchRequest = ({
  digest,
  manifest,
  offset,
  length
}: FetchRequest): FetchRange => ({
  digest,
  manifest,
  offset: Number(offset),
  length
})

export const toFetchReply = ({ kind, ...fields }: RangeReply): FetchReply =>
  create(FetchReplySchema, { outcome: OUTCOME[kind], ...fields })
/** Returns `undefined` if the outcome is unknown. */
export const fromFetchReply = ({ outcome, bytes, waitMs }: FetchReply): RangeReply | undefined => {
  if (outcome === OK) return { kind: "ok", bytes }
  if (outcome === NOT_OFFERED) return { kind: "not_offered" }
  return outcome === THROTTLED ? { kind: "throttled", waitMs } : undefined
}

export const encodeFetchRequest = (range: FetchRange): Uint8Array =>
  toBinary(FetchRequestSchema, toFetchRequest(range))
export const encodeFetchReply = (reply: RangeReply): Uint8Array =>
  toBinary(FetchReplySchema, toFetchReply(reply))

/** Returns `undefined` if the request is malformed. */
export const decodeFetchRequest = (bytes: Uint8Array): FetchRange | undefined => {
  const request = decodeStrict(FetchRequestSchema, bytes)
  return request && fromFetchRequest(request)
}

/** Returns `undefined` if the reply is malformed. */
export const decodeFetchReply = (bytes: Uint8Array): RangeReply | undefined => {
  const reply = decodeStrict(FetchReplySchema, bytes)
  return reply && fromFetchReply(reply)
}
