/** Encodes and decodes `quorate.v1.Goodbye`, which rejects or closes a link or a channel. */
import { create, toBinary } from "@bufbuild/protobuf"
import type { ErrorCode as WireErrorCode } from "../../gen/quorate/v1/error_pb.ts"
import { GoodbyeSchema } from "../../gen/quorate/v1/link_pb.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { type ErrorCode, fromErrorNumber, toErrorNumber } from "../base/errorCode.ts"
import { getUtf8Length, truncateUtf8 } from "../base/utf8.ts"
import { decodeStrict } from "./decodeStrict.ts"

/** The reason why a link or channel was rejected or closed. */
export interface Goodbye {
  /** The error code. */
  readonly code: ErrorCode
  /** A human-readable explanation of what happened and how to fix it. */
  readonly detail: string
  /**
   * The code `epoch_gone` means that the channel was for an epoch that has ended. This field then
   * holds the encoded chain of certificates that starts at that epoch. With `wrong_group`, it holds
   * the certificates of the group's recoveries, which may have missed the channel's epoch.
   */
  readonly chain?: Uint8Array
  /**
   * Whether the two hosts have different group files: the group's digest or a member's key is not
   * the expected one. This is normal during a membership change.
   */
  readonly groupFileDiffers?: boolean
}

const DETAIL_BYTES_MAX = 512
export const GOODBYE_CHAIN_BYTES_MAX = 65_536

export const encodeGoodbye = (goodbye: Goodbye): Uint8Array => {
  const { code, detail, chain = NO_BYTES, groupFileDiffers = false } = goodbye
  const message = create(GoodbyeSchema, {
    code: toErrorNumber(code) as WireErrorCode,
    detail: truncateUtf8(detail, DETAIL_BYTES_MAX),
    chain,
    groupFileDiffers
  })
  return toBinary(GoodbyeSchema, message)
}

export const decodeGoodbye = (bytes: Uint8Array): Goodbye | undefined => {
  const message = decodeStrict(GoodbyeSchema, bytes)
  const code = message && fromErrorNumber(message.code)
  if (message === undefined || code === undefined) return undefined
  const { detail, chain, groupFileDiffers } = message
  if (getUtf8Length(detail) > DETAIL_BYTES_MAX || chain.length > GOODBYE_CHAIN_BYTES_MAX)
    return undefined
  return {
    code,
    detail,
    ...(chain.length > 0 && { chain: new Uint8Array(chain) }),
    ...(groupFileDiffers && { groupFileDiffers })
  }
}
