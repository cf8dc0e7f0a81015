/** Converts a node's replies to the headers, trailers and errors that standard clients expect. */
import { ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect"
import { CODES, type ErrorCode } from "../../base/errorCode.ts"
import type { UnaryReply } from "../../runtime/transport/Transport.ts"
import { HEADER } from "../../wire/callHeaders.ts"
import { readStatus, toCode } from "../../wire/status.ts"

/** Converts a failure to a Connect error, whose metadata includes the precise reason. */
export const toConnectError = (
  reason: ErrorCode,
  detail: string = reason,
  { status, progress }: Pick<UnaryReply, "status" | "progress"> = {}
): ConnectError => {
  const error = new ConnectError(detail, CODES.indexOf(toCode(reason, status)) + 1, {
    [HEADER.code]: reason,
    ...(progress && {
      [HEADER.tookEffect]: progress.tookEffect,
      [HEADER.needed]: String(progress.needed),
      [HEADER.received]: String(progress.received)
    })
  })
  error.details = [...readStatus(status).details]
  return error
}

/** Copies the headers and trailers of a unary call's reply to its response. */
export const copyHeaders = ({ status }: UnaryReply, context: HandlerContext): void => {
  const { headers, trailers } = readStatus(status)
  for (const header of headers) context.responseHeader.append(...header)
  for (const trailer of trailers) context.responseTrailer.append(...trailer)
}

/**
 * The context key for a function that sends a stream's response headers immediately. Without it,
 * Connect sends them with the first message.
 */
export const SEND_HEADERS = createContextKey<((headers: Headers) => void) | undefined>(undefined)

/** Assembles the response to a streaming call from the replies to its polls. */
export class StreamResponse {
  private readonly context: HandlerContext
  private mayHaveRun = false
  private hasHeaders = false
  private failure: Pick<UnaryReply, "status" | "progress"> = {}

  constructor(context: HandlerContext) {
    this.context = context
  }

  add({ code, status, progress }: UnaryReply): void {
    const { responseHeader, responseTrailer, values } = this.context
    const { headers, trailers } = readStatus(status)
    // A node repeats the headers in several replies.
    if (headers.length > 0 && !this.hasHeaders) {
      this.hasHeaders = true
      for (const header of headers) responseHeader.append(...header)
      values.get(SEND_HEADERS)?.(responseHeader)
    }
    for (const trailer of trailers) responseTrailer.append(...trailer)
    this.mayHaveRun ||= code === undefined || progress?.tookEffect === "maybe"
    if (code !== undefined) this.failure = { status, ...(progress && { progress }) }
  }

  toError(reason: ErrorCode, detail: string | undefined): ConnectError {
    const error = toConnectError(reason, detail, this.failure)
    // The last poll may have had no effect, although an earlier poll had.
    if (this.mayHaveRun) error.metadata.set(HEADER.tookEffect, "maybe")
    return error
  }
}
