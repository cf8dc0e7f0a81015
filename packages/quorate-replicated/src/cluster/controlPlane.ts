/**
 * Transports bootstrap requests and membership changes. Members normally communicate over links,
 * but these callers are not members yet, so they use plain RPCs. The decisions are made in
 * bootstrap.ts and identity.ts.
 */
import { create, toBinary } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import * as Effect from "effect/Effect"
import {
  type ChangeRequest,
  type ChangeResponse,
  HEADER,
  type HostServices,
  LIMITS,
  type LiveTls,
  Members,
  makeConnectTransport,
  makeRpcTransport,
  makeUnaryError,
  mayRequireTls
} from "quorate/internal"
import { Bootstrap, BootstrapReplySchema } from "../gen/replicated/v1/bootstrap_pb.ts"
import { Inspection } from "../gen/replicated/v1/inspection_pb.ts"
import { Upgrades } from "../gen/replicated/v1/upgrades_pb.ts"

/** The timeout of a membership call. */
export const MEMBERSHIP_TIMEOUT_MS = 1_000
/** The timeout of a bootstrap request. */
export const BOOTSTRAP_TIMEOUT_MS = 2_000

/** A method of the `Bootstrap` service. */
export type BootstrapMethod = keyof typeof Bootstrap.method

/** A replica that is waiting for its group to be bootstrapped. */
export interface BootstrapHandler {
  /** Called when another replica probes this one with a membership call. */
  readonly onProbe: () => void
  readonly handle: (
    method: BootstrapMethod
  ) => Promise<{ readonly ok: boolean; readonly message: string }>
}

export interface ControlPlane {
  /**
   * Calls `Members.change` on a running replica. Rejects if no replica responds in time.
   * @param closed called if the peer closes a plaintext connection, which suggests that it uses TLS
   */
  readonly changeMembers: (
    address: string,
    step: ChangeRequest["step"],
    closed?: (address: string) => void
  ) => Promise<ChangeResponse>
  /** Sends a bootstrap request. Rejects unless a waiting replica responds in time. */
  readonly callBootstrap: (address: string, method: BootstrapMethod) => Promise<string>
  /** Serves bootstrap requests. Resolves with a function that releases the address. */
  readonly serveBootstrap: (
    address: string,
    handler: BootstrapHandler
  ) => Promise<() => Promise<void>>
}

export const makeHttpControlPlane = (tls: LiveTls | undefined): ControlPlane => ({
  changeMembers: async (address, step, closed) => {
    const members = createClient(Members, makeRpcTransport(address, tls?.dial))
    try {
      const headers = { [HEADER.singleNode]: "true" }
      return await members.change({ step }, { timeoutMs: MEMBERSHIP_TIMEOUT_MS, headers })
    } catch (error) {
      if (mayRequireTls(error)) closed?.(address)
      throw error
    }
  },
  callBootstrap: async (address, method) => {
    const bootstrap = createClient(Bootstrap, makeRpcTransport(address, tls?.dial))
    return (await bootstrap[method]({}, { timeoutMs: BOOTSTRAP_TIMEOUT_MS })).message
  },
  serveBootstrap: async (address, handler) => {
    const addressHint = 'use a different port, or set listen: "127.0.0.1:0" to pick a free port'
    const transport = makeConnectTransport(LIMITS, { listen: tls?.listen, addressHint })
    const listener = await transport.listen(address, makeBootstrapHost(handler)).pipe(
      Effect.mapError(({ reason, hint }) => new Error(`${address}: ${reason}; ${hint}`)),
      Effect.runPromise
    )
    return () => Effect.runPromise(listener.close)
  }
})

const NOT_READY = {
  code: "not_ready",
  detail:
    "the replica has no state and is waiting to join a group; " +
    "see quorate-replicated bootstrap --help"
} as const

const findBootstrapMethod = (method: string) =>
  Bootstrap.methods.find(({ name }) => method === `${Bootstrap.typeName}/${name}`)?.localName as
    | BootstrapMethod
    | undefined

/** Serves the `Bootstrap` service, and rejects links and all other calls. */
const makeBootstrapHost = (handler: BootstrapHandler): HostServices => ({
  services: [Bootstrap, Members, Inspection, Upgrades],
  checkUnary: (method) => {
    if (findBootstrapMethod(method) !== undefined) return undefined
    handler.onProbe()
    return makeUnaryError(NOT_READY.code, NOT_READY.detail)
  },
  unary: ({ method }, done) => {
    void handler.handle(findBootstrapMethod(method)!).then(({ ok, message }) => {
      const reply = create(BootstrapReplySchema, { ok, message })
      done({ body: toBinary(BootstrapReplySchema, reply) })
    })
    return () => {}
  },
  accept: (connection) => {
    connection.close()
    return { onPacket: () => {}, onDrain: () => {}, onGoAway: () => {}, onClose: () => {} }
  },
  onProtocolError: () => {}
})
