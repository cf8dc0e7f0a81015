/** `quorate.v1.Goodbye`. */
import { NO_BYTES } from "../base/bytes.ts"
import { type ErrorCode, fromErrorNumber, toErrorNumber } from "../base/errorCode.ts"
import { truncateUtf8 } from "../base/utf8.ts"
import { decodeFields, encodeFields, TEXT_BYTES_MAX } from "./smallMessageCodec.ts"

/** Why a link or channel was refused or closed. `detail` says what happened, and what to do. */
export interface Goodbye {
  readonly code: ErrorCode
  readonly detail: string
  /** With `epoch_gone`: describes the epoch that has taken its place. */
  readonly nextEpoch?: Uint8Array
  /** With `epoch_gone`: `quorate recover` ended the epoch, so its members may hold lost writes. */
  readonly recovered?: boolean
}

const ABSENT = { code: 0, detail: "", nextEpoch: NO_BYTES, recovered: 0 }
/** A longer description is left out. The peer then needs the newest group file. */
const NEXT_EPOCH_BYTES_MAX = 65_536

export const encodeGoodbye = ({
  code,
  detail,
  nextEpoch = NO_BYTES,
  recovered
}: Goodbye): Uint8Array =>
  encodeFields(ABSENT, {
    code: toErrorNumber(code),
    detail: truncateUtf8(detail, TEXT_BYTES_MAX),
    nextEpoch: nextEpoch.length > NEXT_EPOCH_BYTES_MAX ? NO_BYTES : nextEpoch,
    recovered: recovered === true ? 1 : 0
  })

export const decodeGoodbye = (bytes: Uint8Array): Goodbye | undefined => {
  const found = decodeFields(ABSENT, bytes, NEXT_EPOCH_BYTES_MAX)
  const code = found && fromErrorNumber(found.code)
  if (code === undefined) return undefined
  const { detail, nextEpoch, recovered } = found!
  return {
    code,
    detail,
    ...(nextEpoch.length > 0 && { nextEpoch }),
    ...(recovered !== 0 && { recovered: true })
  }
}
