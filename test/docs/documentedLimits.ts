import { LIMITS } from "../../src/base/limits.ts"
import { HANDSHAKE_FRAME_BYTES_MAX } from "../../src/base/ports.ts"
import { UNARY_IN_FLIGHT } from "../../src/link/unary/unaryLink.ts"
import { SMALL_REQUEST_BYTES_MAX } from "../../src/platform-node/http2/partialRequests.ts"
import {
  STREAM_BYTES_MAX,
  STREAM_IDLE_MS_MAX,
  STREAM_WAIT_MS
} from "../../src/server/streamBuffer.ts"
import { IDENTITY_BYTES_MAX } from "../../src/wire/envelope.ts"
import { CALL_TIMEOUT_MS, CALL_TIMEOUT_MS_MAX } from "../../src/wire/messages/message.ts"

/** The limits and constants whose values the tables of the documentation may state. */
export const DOCUMENTED_LIMITS: { readonly [name: string]: number } = {
  ...LIMITS,
  IDENTITY_BYTES_MAX,
  CALL_TIMEOUT_MS,
  CALL_TIMEOUT_MS_MAX,
  STREAM_BYTES_MAX,
  STREAM_WAIT_MS,
  STREAM_IDLE_MS_MAX,
  UNARY_IN_FLIGHT,
  SMALL_REQUEST_BYTES_MAX,
  HANDSHAKE_FRAME_BYTES_MAX
}
