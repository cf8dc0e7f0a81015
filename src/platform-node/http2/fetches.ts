/** The client and server for state transfer, which fetch snapshot ranges as unary Connect calls. */
import { constants, type ServerHttp2Stream } from "node:http2"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import {
  type FetchCall,
  type FetchChannel,
  type HostServices,
  makeUnaryError
} from "../../runtime/transport/Transport.ts"
import type { FetchResult } from "../../server/transfer/download.ts"
import { getRangeBytesMax, type RangeReply } from "../../server/transfer/offers.ts"
import { ClientSessions } from "./clientSessions.ts"
import {
  decodeFetchCall,
  decodeFetchReply,
  encodeFetchCall,
  encodeFetchReply,
  FETCH_PATH,
  FETCH_REPLY_OVERHEAD_BYTES,
  FETCH_REQUEST_BYTES_MAX
} from "./fetchMessage.ts"
import type { DialTls } from "./tls.ts"
import { makeRequestHeaders, makeResponder, readReply, readRequest } from "./unaryCalls.ts"

export const openFetchChannel = (
  address: string,
  limits: Limits,
  tls: DialTls | undefined
): FetchChannel => {
  const { fetchTimeoutMs } = limits
  const sessions = new ClientSessions({ address, limits, tls, idleMs: fetchTimeoutMs })
  const request = (call: FetchCall, done: (result: FetchResult) => void): void => {
    let result: FetchResult = { kind: "unreachable" }
    const stream = sessions.request(makeRequestHeaders(FETCH_PATH, fetchTimeoutMs))
    stream.setTimeout(fetchTimeoutMs, () => stream.close(constants.NGHTTP2_CANCEL))
    stream.once("close", () => done(result))
    readReply(stream, getRangeBytesMax(limits) + FETCH_REPLY_OVERHEAD_BYTES, (response) => {
      // Errors come from a proxy or a stopping node, so report "unreachable" to allow a retry.
      const reply = response.code === undefined ? decodeFetchReply(response.body) : undefined
      if (reply !== undefined) result = reply
    })
    stream.end(encodeFetchCall(call))
  }
  return { request, close: () => sessions.close() }
}

/** The delay imposed on a member that has too many unread replies. */
const BUSY_WAIT_MS = 100

/** Serves snapshot ranges to members. */
export class FetchServer {
  private readonly host: HostServices
  private readonly limits: Limits
  /** The number of replies that are still being sent to each member. */
  private readonly sending = new Map<NodeId, number>()

  constructor(host: HostServices, limits: Limits) {
    this.host = host
    this.limits = limits
  }

  serve(stream: ServerHttp2Stream): void {
    const respond = makeResponder(stream)
    stream.setTimeout(this.limits.fetchTimeoutMs, () => stream.close())
    readRequest(stream, FETCH_REQUEST_BYTES_MAX, respond, (body) => {
      const call = decodeFetchCall(body)
      if (call === undefined) return respond(makeUnaryError("malformed", "malformed FetchRequest"))
      const reply = this.host.fetch?.(call)
      if (reply === undefined)
        return respond(makeUnaryError("unimplemented", "this host does not serve fetch requests"))
      if ("code" in reply) return respond(makeUnaryError(reply.code, reply.detail))
      respond({ body: encodeFetchReply(this.applyBackpressure(call.node, reply, stream)) })
    })
  }

  /** Throttles a member that is not reading its replies, which would fill this host's memory. */
  private applyBackpressure(
    node: NodeId,
    reply: RangeReply,
    stream: ServerHttp2Stream
  ): RangeReply {
    if (reply.kind !== "ok") return reply
    const sending = this.sending.get(node) ?? 0
    if (sending >= 2 * this.limits.fetchRequestsMax)
      return { kind: "throttled", waitMs: BUSY_WAIT_MS }
    this.sending.set(node, sending + 1)
    stream.once("close", () => this.sending.set(node, this.sending.get(node)! - 1))
    return reply
  }
}
