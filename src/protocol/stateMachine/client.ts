/** The client of every replicated service, and the Connect routes that are built on it. */
import type { DescMethod, DescService, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import { ConnectError, type ConnectRouter, type HandlerContext } from "@connectrpc/connect"
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { Result } from "../../../gen/quorate/v1/application_pb.ts"
import type { Outcome } from "../../../gen/quorate/v1/invocation_pb.ts"
import { bytesEqual } from "../../base/bytes.ts"
import { CODES, type ErrorCode } from "../../base/errorCode.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { CallError, toCallError } from "../../client/effect/CallError.ts"
import { toMillis } from "../../client/effect/duration.ts"
import { matching, named, type Policy } from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import { HEADER } from "../../wire/callHeaders.ts"
import { CALL_TIMEOUT_MS, CALL_TIMEOUT_MS_MAX } from "../../wire/messages/message.ts"
import { toAbortError } from "../abortError.ts"
import type { QuorumCallOptions } from "../call.ts"
import { type BundledWrite, toBundledWrite } from "./bundles.ts"
import {
  decodeOutcome,
  encodeInvocation,
  formatMethod,
  isRead,
  type MethodError,
  toMethodError,
  toResponse
} from "./encoding.ts"

/** The options of one call to a replicated service. */
export interface CallOptions {
  /**
   * The time until the call fails with `deadline_exceeded`. A write may still take effect.
   *
   * @defaultValue `"5 seconds"`
   */
  readonly timeout?: Duration.Input
  /**
   * For ten minutes, a write with the same key, method and client key returns the first call's
   * response or error. It fails with `invalid_argument` if its request differs.
   */
  readonly idempotencyKey?: string | undefined
  /**
   * Lets a read return an older state, which may include expired entries. It never enters the
   * log, and needs only one replica, or f + 1 that agree in a Byzantine group.
   *
   * @defaultValue false
   */
  readonly stale?: boolean
  /**
   * The time to wait for the leader or the nearest nodes before calling the others.
   *
   * @defaultValue for Multi-Paxos writes, 50 to 500 ms depending on recent latency; otherwise none
   */
  readonly hedge?: Duration.Input
  /**
   * The nodes to call.
   *
   * @defaultValue all members
   */
  readonly to?: ReadonlyArray<NodeId>
}

type Init = MessageInitShape<DescMethod["input"]>

/** @inline */
type ProtocolCall = <A>(
  request: { readonly content: Uint8Array },
  options: QuorumCallOptions<Result, A>
) => Effect.Effect<A, CallError>
/** @inline */
interface ProtocolClient {
  readonly submit: ProtocolCall
  readonly read?: ProtocolCall
}

/**
 * The generated service class of a consensus protocol, such as `Paxos`. It has a `Submit` method
 * and may have a `Read` method. Without that, every call is ordered.
 */
export interface Consensus<Self> extends Effect.Effect<ProtocolClient, never, Self> {
  /** The protocol's Protobuf service. */
  readonly descriptor: DescService
}

/** A client with one function for each method of a replicated service. */
export type Client<Service extends DescService, Self> = {
  readonly [Name in keyof Service["method"]]: (
    request: MessageInitShape<Service["method"][Name]["input"]>,
    options?: CallOptions
  ) => Effect.Effect<MessageShape<Service["method"][Name]["output"]>, MethodError | CallError, Self>
}

/**
 * Creates the client of a replicated service. Its calls are linearizable. A `ConnectError` means
 * that the method has failed and changed nothing. A `CallError` means that the group gave no
 * answer, and its `tookEffect` says whether the method may have run.
 *
 * Concurrent writes with the same options share one request if their responses have a known bound:
 * a type without strings, bytes or lists, or the method option `(quorate.v1.max_bytes)`.
 *
 * @param consensus the protocol that the replicas run, such as `Paxos`
 * @param defaults the options of every call
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { StateMachine } from "quorate"
 * import { Paxos } from "quorate/paxos"
 * import { Seats } from "./gen/seats/v1/seats_pb.ts"
 *
 * const seats = StateMachine.client(Seats, Paxos)
 *
 * export const hold = seats
 *   .hold({ seat: "A1", user: "ann" }, { idempotencyKey: "order-17" })
 *   .pipe(Effect.catchTag("ConnectError", (error) => Effect.log(error.rawMessage)))
 * ```
 */
export const client = <Service extends DescService, Self>(
  service: Service,
  consensus: Consensus<Self>,
  defaults?: Omit<CallOptions, "idempotencyKey">
): Client<Service, Self> => {
  const entries = service.methods.map((method) => [
    method.localName,
    (request: Init, options?: CallOptions) =>
      Effect.flatMap(consensus, (protocol) =>
        call(protocol, method, request, { ...defaults, ...options })
      )
  ])
  return Object.fromEntries(entries)
}

/**
 * Creates the routes that serve a replicated service to standard Connect and gRPC clients. A client
 * may send an `Idempotency-Key` header. The methods see the key of this process's client, but never
 * an operator. Give all such processes the same key, so that a retry may reach any of them.
 *
 * The routes authenticate nobody. Add a Connect interceptor or a proxy that does.
 *
 * @returns an Effect with the value for the `routes` option of a Connect adapter
 */
export const routes = <Self>(
  service: DescService,
  consensus: Consensus<Self>
): Effect.Effect<(router: ConnectRouter) => void, never, Self> =>
  Effect.map(Effect.context<Self>(), (context) => (router) => {
    const serve = (method: DescMethod, request: Init, handler: HandlerContext) => {
      const exactMs = handler.timeoutMs() ?? CALL_TIMEOUT_MS
      // Round up, because only writes with equal timeouts share a bundle. Connect still aborts
      // `signal` at the exact deadline.
      const timeoutMs = isRead(method) ? exactMs : 1_000 * Math.ceil(exactMs / 1_000)
      const options = {
        idempotencyKey: handler.requestHeader.get("idempotency-key") ?? "",
        timeout: Math.min(Math.max(timeoutMs, 1), CALL_TIMEOUT_MS_MAX),
        isRelayed: true
      }
      const response = Effect.flatMap(consensus, (it) => call(it, method, request, options))
      const { signal } = handler
      return Effect.runPromiseWith(context)(response, { signal }).catch((error: unknown) => {
        throw signal.aborted
          ? toAbortError(signal, isRead(method) ? "no" : "maybe")
          : toConnectError(error)
      })
    }
    const entries = service.methods.map((method) => [
      method.localName,
      (request: Init, handler: HandlerContext) => serve(method, request, handler)
    ])
    router.service(service, Object.fromEntries(entries))
  })

const DISPUTED = "some replicas rejected the call as invalid; check that all have been upgraded"

/** A `CallError`'s own message names the nodes, which a standard client should not learn. */
const toConnectError = (error: unknown): unknown => {
  if (!(error instanceof CallError)) return error
  // This process is shutting down, so the client should try another.
  const code = error.code === "canceled" ? "unavailable" : error.code
  // Do not quote a single replica's rejection, because that replica may be Byzantine.
  const isDisputed = error.outcomes.some((it) => it.code === "invalid_argument")
  const fallback = isDisputed ? DISPUTED : error.reason
  return new ConnectError(error.detail ?? fallback, CODES.indexOf(code) + 1, {
    [HEADER.code]: error.reason,
    [HEADER.tookEffect]: error.tookEffect
  })
}

const getContent = ({ content }: Result): Uint8Array => content

/** Accepts a result that a correct replica vouches for, or a quorum of the client's learner. */
export const VOUCHED: Policy<Result, Result> = matching(getContent, {
  tentative: true,
  quorum: (system) => (system.learners === undefined ? system.oneCorrect : system.quorum)
})
/** Accepts a result that a quorum has returned. */
export const MATCHING: Policy<Result, Result> = matching(getContent, {
  quorum: (system) => system.quorum
})
const ELECT_QUORUM = named<Result>("elect", "quorum")
/** Without Byzantine nodes, the first quorum decides, so that a crashed node delays no read. */
const LATEST: Policy<Result, Result | ReadonlyArray<Vote<Result>>> = {
  start: (system, targets) =>
    (system.model === "crash" ? ELECT_QUORUM : MATCHING).start(system, targets)
}

const call = (
  protocol: ProtocolClient,
  method: DescMethod,
  init: Init,
  allOptions: CallOptions & { readonly isRelayed?: boolean }
): Effect.Effect<object, MethodError | CallError> => {
  const { idempotencyKey: _key, isRelayed: _relayed, stale, ...options } = allOptions
  let request: { readonly content: Uint8Array }
  try {
    request = { content: encodeInvocation(method, init, allOptions) }
  } catch (error) {
    return fail(method, "invalid_argument", getErrorMessage(error))
  }
  const toResult = (outcome: Outcome) =>
    outcome.code === 0
      ? Effect.succeed(toResponse(method, outcome))
      : Effect.fail(toMethodError(outcome))
  if (!isRead(method)) return Effect.flatMap(write(protocol, method, request, options), toResult)
  const outcome =
    stale === true && protocol.read !== undefined
      ? readStale(protocol.read, request, options)
      : readLatest(protocol, method, request, options)
  return Effect.matchEffect(outcome, {
    onSuccess: toResult,
    onFailure: (error) => Effect.fail(toReadError(method, error))
  })
}

/** A read has no effect, even if the protocol has ordered it. */
const toReadError = (method: DescMethod, error: CallError): CallError =>
  new CallError({
    ...error,
    method: formatMethod(method),
    outcomes: error.outcomes.map((outcome) => ({ ...outcome, ran: "no" }))
  })

type Request = Parameters<ProtocolCall>[0]
type ProtocolOptions = Pick<CallOptions, "timeout" | "hedge" | "to">

const order = (
  { submit }: ProtocolClient,
  request: Request,
  options: ProtocolOptions & { readonly bundling?: BundledWrite }
) => Effect.map(submit(request, { ...options, policy: VOUCHED }), decodeOutcome)

/** What each client's group has accepted (see bundles.ts). An upgrade never takes that back. */
const acceptedIds = new WeakMap<ProtocolClient, Set<number>>()

const write = (
  protocol: ProtocolClient,
  method: DescMethod,
  request: Request,
  options: ProtocolOptions
) => {
  const accepted = acceptedIds.get(protocol) ?? new Set()
  if (accepted.size === 0) acceptedIds.set(protocol, accepted)
  const bundling = toBundledWrite(method, request.content, accepted)
  if (bundling === undefined) return order(protocol, request, options)
  return Effect.map(order(protocol, request, { ...options, bundling }), (outcome) => {
    if (outcome.code === 0) for (const id of bundling.unproven) accepted.add(id)
    return outcome
  })
}

/** Under load, the replicas of a Byzantine group may all reply from different indexes. */
const STALE_ATTEMPTS_MAX = 8

/** A protocol whose `Read` has no field `stale` ignores it. */
export const readStale = (
  read: ProtocolCall,
  { content }: Request,
  options: ProtocolOptions,
  policy = VOUCHED
) => {
  const query = { content, stale: true }
  return read(query, { ...options, policy }).pipe(
    Effect.retry({
      times: STALE_ATTEMPTS_MAX - 1,
      while: ({ code, received }) => code === "unavailable" && received > 0
    }),
    Effect.map(decodeOutcome)
  )
}

/** Without a short timeout, one unresponsive and one lagging replica could stall a read. */
const UNORDERED_TIMEOUT_MS = 1_000

/**
 * Asks a quorum, and orders the read if they differ, are slow, or see an entry that is overdue. A
 * read that has no response yet repeats both steps, as only an ordered call makes entries expire.
 */
const readLatest = Effect.fnUntraced(function* (
  protocol: ProtocolClient,
  method: DescMethod,
  request: Request,
  options: ProtocolOptions
) {
  const { read } = protocol
  const timeoutMs = toMillis(options.timeout ?? CALL_TIMEOUT_MS)
  // The protocol's client explains what is wrong with the timeout.
  if (!(timeoutMs > 0 && timeoutMs <= CALL_TIMEOUT_MS_MAX))
    return yield* order(protocol, request, options)
  const deadlineMs = (yield* Clock.currentTimeMillis) + timeoutMs
  const getLeftMs = Effect.map(Clock.currentTimeMillis, (nowMs) => deadlineMs - nowMs)
  const stepMs = Math.min(UNORDERED_TIMEOUT_MS, timeoutMs / 2)
  for (let leftMs = timeoutMs; leftMs > 0; leftMs = yield* getLeftMs) {
    const timeout = Math.min(stepMs, leftMs)
    if (read !== undefined) {
      const replies = read(request, { ...options, timeout, policy: LATEST })
      const outcome = yield* Effect.match(replies, { onFailure: () => {}, onSuccess: findAgreed })
      if (outcome !== undefined && !outcome.isDue) return outcome
    }
    const orderedMs = Math.max(1, yield* getLeftMs)
    const outcome = yield* order(protocol, request, { ...options, timeout: orderedMs })
    if (!outcome.isPending) return outcome
    if (read === undefined) yield* Effect.sleep(timeout)
  }
  return yield* fail(method, "deadline_exceeded", "the read had no response before its deadline")
})

const findAgreed = (replies: Result | ReadonlyArray<Vote<Result>>): Outcome | undefined => {
  if ("content" in replies) return decodeOutcome(replies)
  const { message: first } = replies[0]!
  const isAgreed = replies.every(({ message }) => bytesEqual(message.content, first.content))
  return isAgreed ? decodeOutcome(first) : undefined
}

const fail = (method: DescMethod, code: ErrorCode, detail: string) =>
  Effect.fail(
    toCallError(formatMethod(method), { code, detail, needed: 0, received: 0, outcomes: [] })
  )
