/** Quorum calls to ordinary gRPC and Connect servers. */
import type {
  DescMessage,
  DescMethodUnary,
  DescService,
  MessageInitShape,
  MessageShape
} from "@bufbuild/protobuf"
import { Code as ConnectCode, ConnectError, type Transport } from "@connectrpc/connect"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { CODES, type Code } from "../base/errorCode.ts"
import type { Metadata } from "../base/metadata.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { CallError } from "../client/effect/CallError.ts"
import type { CollectOptions } from "../client/effect/collect.ts"
import { formatDuration, toMillis } from "../client/effect/duration.ts"
import { hasCustomClock } from "../client/effect/effectClock.ts"
import { isPolicy, MISPLACED_POLICY } from "../client/effect/misplacedPolicy.ts"
import { byNode, quorumOfEffects, resolveSystem } from "../client/effect/quorumOfEffects.ts"
import { type Policy, type PolicyResult, quorum } from "../quorum/Policy.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Vote } from "../quorum/Vote.ts"
import { HEADER } from "../wire/callHeaders.ts"
import { CALL_TIMEOUT_MS, CALL_TIMEOUT_MS_MAX } from "../wire/messages/message.ts"

/**
 * Options for a single call. An invalid option is a defect: the call dies with a `RangeError`.
 *
 * @typeParam O the type of a response
 * @typeParam A the type of the result
 * @typeParam Kind the kind of policy; see `Quorum.PolicyResult`
 */
export interface CallOptions<O, A, Kind = unknown> {
  /**
   * Decides when enough servers have responded, and combines their responses.
   * @defaultValue `Quorum.quorum()`
   */
  readonly policy?: Policy<O, A, Kind>
  /**
   * The time until a server's request fails with `Code.DeadlineExceeded`. It must be positive and
   * at most one hour. The deadline is propagated to the servers.
   * @defaultValue `"5 seconds"`
   */
  readonly timeout?: Duration.Input
  /**
   * The IDs of the servers to call.
   * @defaultValue every server
   */
  readonly to?: ReadonlyArray<NodeId>
  /** The request headers. */
  readonly metadata?: Metadata
  /**
   * What happens to the requests that are in flight when the policy succeeds or fails.
   * `"finish"` lets them continue until the timeout, so that a write also reaches the slower
   * servers. `"interrupt"` cancels them, which over HTTP/1.1 closes their connections.
   * @defaultValue `"finish"`
   */
  readonly rest?: "interrupt" | "finish"
}

/**
 * The client function for a unary method. By default, it returns the responses of a quorum, sorted
 * by server ID. It fails with a `CallError` that contains each server's `ConnectError`.
 * Interrupting it cancels every request.
 * @inline
 */
type Call<Request, O> = {
  <A = ReadonlyArray<Vote<O>>, Kind = unknown>(
    request: Request,
    options?: CallOptions<O, A, Kind>
  ): Effect.Effect<PolicyResult<O, A, Kind>, CallError<ConnectError>>
  /** Sends each server its own request, and skips the servers for which it is `undefined`. */
  readonly perNode: <A = ReadonlyArray<Vote<O>>, Kind = unknown>(
    request: (node: NodeId) => Request | undefined,
    options?: CallOptions<O, A, Kind>
  ) => Effect.Effect<PolicyResult<O, A, Kind>, CallError<ConnectError>>
}

/** A client with one quorum call for each unary method of the service. */
export type Client<S extends DescService> = {
  readonly [K in keyof S["method"] as S["method"][K]["methodKind"] extends "unary"
    ? K
    : never]: Call<
    MessageInitShape<S["method"][K]["input"]>,
    MessageShape<S["method"][K]["output"]>
  >
}

/**
 * Creates a client that calls several gRPC or Connect servers as a quorum. The servers need no
 * knowledge of Quorate, and each transport keeps its own protocol, credentials and interceptors.
 * Unlike a generated Quorate client, it neither retransmits nor deduplicates requests.
 *
 * @param service a service descriptor that `protoc-gen-es` generated
 * @param transports one Connect `Transport` per server. The elements of an array have the IDs 1, 2,
 * 3 and so on. The keys of a Map are the IDs.
 * @param options the fault model or quorum system from which the quorums follow
 * @throws RangeError if there are too few transports for `faults`, or if an ID is invalid
 * @example
 * ```ts
 * import { createGrpcTransport } from "@connectrpc/connect-node"
 * import { Quorum } from "quorate"
 * import { ConnectQuorum } from "quorate/platform-node"
 * import { Storage } from "./gen/storage/v1/storage_pb.ts"
 *
 * const urls = ["http://10.0.0.1:8080", "http://10.0.0.2:8080", "http://10.0.0.3:8080"]
 * const transports = urls.map((baseUrl) => createGrpcTransport({ baseUrl }))
 * const storage = ConnectQuorum.make(Storage, transports)
 *
 * export const read = storage.read({ key: "a" }, { policy: Quorum.majority() })
 * ```
 */
export const make = <S extends DescService>(
  service: S,
  transports: ReadonlyArray<Transport> | ReadonlyMap<NodeId, Transport>,
  options: Pick<CollectOptions, "faults" | "f" | "system"> = {}
): Client<S> => {
  const servers = new Map(byNode(transports))
  const system = resolveSystem([...servers.keys()], options)
  const calls = service.methods
    .filter((method): method is DescMethodUnary => method.methodKind === "unary")
    .map((method) => [method.localName, makeCall(method, servers, system)])
  return Object.fromEntries(calls)
}

type AnyRequest = MessageInitShape<DescMessage>

const makeCall = (
  method: DescMethodUnary,
  servers: ReadonlyMap<NodeId, Transport>,
  system: QuorumSystem
) => {
  const perNode = (
    requestFor: (node: NodeId) => AnyRequest | undefined,
    options: CallOptions<unknown, unknown> = {}
  ) =>
    Effect.withFiber((fiber) => {
      if (isPolicy(options)) throw new RangeError(MISPLACED_POLICY)
      const { policy = quorum(), to = servers.keys(), metadata } = options
      const timeoutMs = parseTimeout(options.timeout ?? CALL_TIMEOUT_MS)
      // A Quorate node would otherwise make a quorum call of its own.
      const headers = { ...metadata, [HEADER.singleNode]: "true" }
      const requests = new Map<NodeId, Effect.Effect<unknown, ConnectError>>()
      for (const node of to) {
        const transport = servers.get(node)
        if (transport === undefined)
          throw new RangeError(`unknown node ${node}: expected one of ${listIds(servers)}`)
        const request = requestFor(node)
        if (request === undefined) continue
        const send = async (signal: AbortSignal) =>
          (await transport.unary(method, signal, timeoutMs, headers, request)).message
        const sent = Effect.tryPromise({ try: send, catch: (it) => ConnectError.from(it) })
        requests.set(node, hasCustomClock(fiber) ? withTimeout(sent, timeoutMs) : sent)
      }
      // This scope is never closed. The timeout ends the requests that continue in it.
      const finishIn = options.rest === "interrupt" ? undefined : Scope.makeUnsafe()
      return quorumOfEffects(requests, policy, {
        system,
        finishIn,
        method: `${method.parent.typeName}/${method.name}`,
        getCode
      })
    })
  const call = (request: AnyRequest, options?: CallOptions<unknown, unknown>) =>
    perNode(() => request, options)
  return Object.assign(call, { perNode })
}

/** Adds a timeout on Effect's `Clock` to the transport's own, with the same error. */
const withTimeout = (request: Effect.Effect<unknown, ConnectError>, timeoutMs: number) =>
  Effect.timeoutOrElse(request, {
    duration: timeoutMs,
    orElse: () =>
      Effect.fail(new ConnectError("the operation timed out", ConnectCode.DeadlineExceeded))
  })

/** The codes with which Connect reports a reset connection or stream, or a truncated response. */
const CUT_OFF = new Set<Code>(["aborted", "canceled", "internal", "invalid_argument", "unknown"])

/**
 * Reports a transport failure as `unavailable`, so that it is never attributed to a handler. A
 * rejection that a retry would repeat keeps its code: a size limit, an HTTP status such as 401, or
 * a request that cannot be encoded or that a validating interceptor rejected with details.
 */
const getCode = (error: ConnectError): Code => {
  const { isWireError, details, rawMessage } = error
  const code = CODES[error.code - 1] ?? "unknown"
  if (isWireError || details.length > 0 || /^(serialize|cannot encode) /.test(rawMessage))
    return code
  return CUT_OFF.has(code) || rawMessage.startsWith("http/2 stream closed") ? "unavailable" : code
}

const listIds = (servers: ReadonlyMap<NodeId, Transport>): string => [...servers.keys()].join(", ")

/** Returns whole milliseconds for the timeout header. Connect would treat 0 as no timeout. */
const parseTimeout = (timeout: Duration.Input): number => {
  const timeoutMs = toMillis(timeout)
  if (timeoutMs > 0 && timeoutMs <= CALL_TIMEOUT_MS_MAX) return Math.ceil(timeoutMs)
  throw new RangeError(
    `invalid timeout ${formatDuration(timeout)}: expected a positive duration of at most one hour`
  )
}
