import { Code, ConnectError } from "@connectrpc/connect"
import { CODES } from "../base/errorCode.ts"
import { HEADER } from "../wire/callHeaders.ts"

/**
 * Returns the error for a standard client's call that Connect has aborted, usually at its deadline.
 * Connect's timer races with ours, so its error must carry the same metadata.
 */
export const toAbortError = ({ reason }: AbortSignal, tookEffect: "no" | "maybe"): ConnectError => {
  const { rawMessage, code } = ConnectError.from(reason, Code.Canceled)
  return new ConnectError(rawMessage, code, {
    [HEADER.code]: CODES[code - 1]!,
    [HEADER.tookEffect]: tookEffect
  })
}
