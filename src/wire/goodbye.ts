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
   * holds the encoded configuration of its successor.
   */
  readonly nextEpoch?: Uint8Array
  /**
   * With the code `epoch_gone`, whether an operator ended the epoch with `quorate recover`. The old
   * epoch's members may then hold writes that the recovered group has lost.
   */
  readonly recovered?: boolean
  /**
   * Whether the two hosts have different group files: the group's digest or a member's key is not
   * the expected one. This is normal during a membership change.
   */
  readonly groupFileDiffers?: boolean
}

const DETAIL_BYTES_MAX = 512
/** A larger configuration is omitted. The peer must then be given the latest group file. */
const NEXT_EPOCH_BYTES_MAX = 65_536

export const encodeGoodbye = (goodbye: Goodbye): Uint8Array => {
  const {
    code,
    detail,
    nextEpoch = NO_BYTES,
    recovered = false,
    groupFileDiffers = false
  } = goodbye
  const message = create(GoodbyeSchema, {
    code: toErrorNumber(code) as WireErrorCode,
    detail: truncateUtf8(detail, DETAIL_BYTES_MAX),
    nextEpoch: nextEpoch.length > NEXT_EPOCH_BYTES_MAX ? NO_BYTES : nextEpoch,
    recovered,
    groupFileDiffers
  })
  return toBinary(GoodbyeSchema, message)
}

export const decodeGoodbye = (bytes: Uint8Array): Goodbye | undefined => {
  const message = decodeStrict(GoodbyeSchema, bytes)
  const code = message && fromErrorNumber(message.code)
  if (message === undefined || code === undefined) return undefined
  const { detail, nextEpoch, recovered, groupFileDiffers } = message
  if (getUtf8Length(detail) > DETAIL_BYTES_MAX || nextEpoch.length > NEXT_EPOCH_BYTES_MAX)
    return undefined
  return {
    code,
    detail,
    ...(nextEpoch.length > 0 && { nextEpoch: new Uint8Array(nextEpoch) }),
    ...(recovered && { recovered }),
    ...(groupFileDiffers && { groupFileDiffers })
  }
}
