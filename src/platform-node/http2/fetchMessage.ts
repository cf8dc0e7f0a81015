/** Encodes and decodes the state transfer messages, which fetch one byte range of a snapshot. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import {
  FetchReply_Outcome,
  FetchReplySchema,
  FetchRequestSchema
} from "../../../gen/quorate/v1/link_pb.ts"
import { NODE_ID_MAX } from "../../base/NodeId.ts"
import type { FetchCall } from "../../runtime/transport/Transport.ts"
import { FETCH_SEAL_BYTES } from "../../server/transfer/fetchCipher.ts"
import type { RangeReply } from "../../server/transfer/offers.ts"

export const FETCH_PATH = "/quorate.v1.Peer/Fetch"
/** A request contains only two digests, a token and a few numbers. */
export const FETCH_REQUEST_BYTES_MAX = 256
/** The maximum number of bytes that a reply adds to its range. */
export const FETCH_REPLY_OVERHEAD_BYTES = 32 + FETCH_SEAL_BYTES

const { OK, NOT_OFFERED, THROTTLED } = FetchReply_Outcome
const OUTCOME = { ok: OK, not_offered: NOT_OFFERED, throttled: THROTTLED }

export const encodeFetchCall = ({ offset, ...call }: FetchCall): Uint8Array =>
  toBinary(FetchRequestSchema, create(FetchRequestSchema, { ...call, offset: BigInt(offset) }))

/** Returns `undefined` if the request is malformed. */
export const decodeFetchCall = (bytes: Uint8Array): FetchCall | undefined => {
  try {
    const { groupDigest, node, token, digest, manifest, length, ...rest } = fromBinary(
      FetchRequestSchema,
      bytes
    )
    const offset = Number(rest.offset)
    if (node < 1 || node > NODE_ID_MAX || !Number.isSafeInteger(offset)) return undefined
    return { groupDigest, node, token, digest, manifest, offset, length }
  } catch {
    return undefined
  }
}

export const encodeFetchReply = ({ kind, ...fields }: RangeReply): Uint8Array =>
  toBinary(FetchReplySchema, create(FetchReplySchema, { outcome: OUTCOME[kind], ...fields }))

/** Returns `undefined` if the reply is malformed. */
export const decodeFetchReply = (body: Uint8Array): RangeReply | undefined => {
  try {
    const { outcome, bytes, waitMs } = fromBinary(FetchReplySchema, body)
    if (outcome === OK) return { kind: "ok", bytes }
    if (outcome === NOT_OFFERED) return { kind: "not_offered" }
    return outcome === THROTTLED ? { kind: "throttled", waitMs } : undefined
  } catch {
    return undefined
  }
}
