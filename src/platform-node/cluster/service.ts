/**
 * Both ends of the `Cluster` service. Its callers are operators and nodes that are not members yet,
 * so it runs beside the engine, over plain RPCs. A node answers even while it has no quorum.
 */
import { create, type DescService, fromBinary, toBinary } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import {
  type ChangeRequest,
  ChangeRequestSchema,
  Cluster,
  type NodeStatus,
  NodeStatusSchema
} from "../../../gen/quorate/v1/cluster_pb.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { type HostServices, makeUnaryError } from "../../runtime/transport/Transport.ts"
import { makeRpcTransport } from "../http2/controlTransport.ts"
import type { DialTls } from "../http2/tls.ts"

export type Change = Pick<ChangeRequest, "cluster" | "step">
/** Answers `Change`, or `GetStatus` if there is no change. */
export type Answer = (change?: Change) => Promise<NodeStatus>
/** Calls the node at an address. Rejects if the node does not respond in time. */
export type CallNode = (address: string, change?: Change) => Promise<NodeStatus>

const CALL_TIMEOUT_MS = 1_000
/** The node that performs a bootstrap makes four rounds of calls. */
const BOOTSTRAP_TIMEOUT_MS = 5 * CALL_TIMEOUT_MS
export const getTimeoutMs = (change: Change | undefined): number =>
  change?.step.case === "bootstrap" ? BOOTSTRAP_TIMEOUT_MS : CALL_TIMEOUT_MS

/** @param timeoutMs replaces the short timeouts, which suit a caller that retries */
export const makeHttpCaller =
  (tls: DialTls | undefined, timeoutMs?: number): CallNode =>
  (address, change) => {
    const client = createClient(Cluster, makeRpcTransport(address, tls))
    const options = { timeoutMs: timeoutMs ?? getTimeoutMs(change) }
    return change === undefined ? client.getStatus({}, options) : client.change(change, options)
  }

export const STATUS_METHOD = `${Cluster.typeName}/${Cluster.method.getStatus.name}`
const CHANGE_METHOD = `${Cluster.typeName}/${Cluster.method.change.name}`
const isClusterMethod = (method: string) => method === STATUS_METHOD || method === CHANGE_METHOD

export const makeStatus = (fields: Parameters<typeof create<typeof NodeStatusSchema>>[1]) =>
  create(NodeStatusSchema, fields)

/** Adds the `Cluster` service to those of a host. */
export const withClusterService = (host: HostServices, answer: Answer): HostServices => {
  // The transport rebuilds its routes whenever it receives a different array.
  const extended = new WeakMap<object, ReadonlyArray<DescService>>()
  const extend = (services: ReadonlyArray<DescService> = NO_SERVICES) => {
    if (!extended.has(services)) extended.set(services, [...services, Cluster])
    return extended.get(services)!
  }
  const respond = async (method: string, body: Uint8Array) => {
    const change = method === CHANGE_METHOD ? fromBinary(ChangeRequestSchema, body) : undefined
    return { body: toBinary(NodeStatusSchema, await answer(change)) }
  }
  return {
    ...host,
    get services() {
      return extend(host.services)
    },
    get reflectedServices() {
      return extend(host.reflectedServices)
    },
    checkUnary: (method) => (isClusterMethod(method) ? undefined : host.checkUnary?.(method)),
    unary: (call, done) => {
      if (!isClusterMethod(call.method)) return host.unary(call, done)
      let isAbandoned = false
      void respond(call.method, call.body)
        .catch((error) => makeUnaryError("not_ready", getErrorMessage(error)))
        .then((reply) => isAbandoned || done(reply))
      return () => void (isAbandoned = true)
    }
  }
}
const NO_SERVICES: ReadonlyArray<DescService> = []

/** Returns a host that rejects links, and rejects calls with an explanation. */
export const makeWaitingHost = (explain: () => string): HostServices => ({
  services: NO_SERVICES,
  checkUnary: () => makeUnaryError("not_ready", explain()),
  unary: (_, done) => {
    done(makeUnaryError("not_ready", explain()))
    return () => {}
  },
  accept: (connection) => {
    connection.close()
    return { onPacket: () => {}, onDrain: () => {}, onGoAway: () => {}, onClose: () => {} }
  },
  onProtocolError: () => {}
})
