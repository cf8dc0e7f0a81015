/**
 * Builds a service's client, an object with one function for each method that is not a phase.
 *
 * Each function returns an Effect or a Stream that starts a new call every time it runs. The
 * function validates the options, encodes the request and passes the call to a `CallPort`, which
 * may be a real group client or a mock. Invalid arguments fail the call with `invalid_argument`
 * before anything is sent.
 */

import type { DescService } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { findBytes } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { encodeMetadata, METADATA_BYTES_MAX, NO_METADATA } from "../../base/metadata.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Bundling, CallPort } from "../../client/callTypes.ts"
import { CallError, toCallError } from "../../client/effect/CallError.ts"
import { formatDuration, toMillis } from "../../client/effect/duration.ts"
import { followClock } from "../../client/effect/effectClock.ts"
import { isPolicy, MISPLACED_POLICY } from "../../client/effect/misplacedPolicy.ts"
import {
  type CallDraft,
  type QuorumCallSpec,
  runCall,
  streamCorrectables,
  streamReplies
} from "../../client/effect/quorumCall.ts"
import type { CallOptions, QuorumCallOptions } from "../../protocol/call.ts"
import { getCodec } from "../../protocol/codec.ts"
import { getMethods, type MethodInfo } from "../../protocol/methodOptions.ts"
import { first, matching, type Policy, quorum } from "../../quorum/Policy.ts"
import type { Codec } from "../../server/engine/types/protocol.ts"
import { CALL_TIMEOUT_MS, CALL_TIMEOUT_MS_MAX } from "../../wire/messages/message.ts"
import { joinHeaders, readStatus, toCode } from "../../wire/status.ts"
import { traceCall } from "../telemetry/spans.ts"
import type { ClientCall, ClientInterceptor } from "./interceptedCall.ts"
import { getInterceptors, interceptCall, markUncertain } from "./interceptorChain.ts"
import { readStreams, type StreamSpec } from "./streamCalls.ts"

/**
 * Maps each client to its port. The port is not stored as a property of the client, because the
 * property's name could collide with the name of one of the service's methods.
 */
const ports = new WeakMap<object, CallPort>()
export const getCallPort = (client: object): CallPort => ports.get(client)!

export const makeClient = (service: DescService, port: CallPort): object => {
  const targets = new TargetResolver(port)
  const client: { [method: string]: unknown } = {}
  for (const info of getMethods(service)) {
    if (info.call !== "phase")
      client[info.name] = new MethodCaller(info, port, targets).makeFunction()
  }
  ports.set(client, port)
  return client
}

/** An invalid argument. `makeSpec` converts it to a `CallError`, so it never leaves this file. */
class InvalidCallError extends Error {}

/** A decoded reply together with its original bytes. */
interface DecodedReply {
  readonly message: object
  readonly body: Uint8Array
}
const messageOf = (outcome: { readonly result: DecodedReply } | undefined) =>
  outcome && { result: outcome.result.message }
const matchingBodies = matching<DecodedReply>((reply) => reply.body)
/**
 * The default policy for multiparty calls. It succeeds once enough nodes have sent identical bytes
 * to include a correct node: one node under crash faults, or f + 1 under Byzantine faults.
 */
const equalBytesPolicy: Policy<DecodedReply, object> = {
  start: (system, targets) => {
    const count = matchingBodies.start(system, targets)
    return {
      ...count,
      add: (from, reply) => messageOf(count.add(from, reply)),
      partial: () => messageOf(count.partial!())
    }
  }
}

type AnyPolicy = Policy<any, any>
/** Only the client of a replicated service sets `bundling`. */
type AnyOptions = QuorumCallOptions<any, any> & { readonly bundling?: Bundling | undefined }
const FIRST: AnyPolicy = first()
const QUORUM: AnyPolicy = quorum()

interface CallArgs {
  readonly request: object | RequestFactory
  readonly options: AnyOptions | undefined
  readonly observe?: ClientCall["onOutcome"]
}
type Spec = CallDraft<any, unknown>
type RequestFactory = (node: NodeId) => object | undefined

class MethodCaller {
  private readonly info: MethodInfo
  private readonly port: CallPort
  private readonly targets: TargetResolver
  private readonly input: Codec
  private readonly decode: Codec["decode"]
  /** A protocol may define its own request, with fields that a bundle would lose. */
  private readonly mayBundle: boolean

  constructor(info: MethodInfo, port: CallPort, targets: TargetResolver) {
    this.info = info
    this.port = port
    this.targets = targets
    this.input = getCodec(info.desc.input)
    this.decode = getCodec(info.desc.output).decode
    this.mayBundle = info.desc.input.typeName === "quorate.v1.Operation"
  }

  makeFunction(): unknown {
    switch (this.info.call) {
      case "rpc":
      case "unicast":
        if (this.info.streams) return this.rpcStream
        return (node: NodeId, request: object, options?: CallOptions) =>
          this.run({ request, options: { ...options, to: this.targets.resolveOne(node) } }, FIRST)
      case "multicast":
        return (message: object, options?: CallOptions) =>
          this.run({ request: message, options }, FIRST)
      case "quorum":
        if (this.info.streams) return this.quorumStream
        return Object.assign(this.makeFanOut(QUORUM), {
          perNode: this.makeFanOut(QUORUM),
          replies: this.replies(),
          correctable: this.correctable(QUORUM)
        })
      default:
        return Object.assign(this.makeFanOut(undefined), {
          replies: this.replies(),
          correctable: this.correctable(undefined)
        })
    }
  }

  private makeFanOut(defaultPolicy: AnyPolicy | undefined) {
    return (request: object | RequestFactory, options?: AnyOptions) =>
      this.run({ request, options }, options?.policy ?? defaultPolicy)
  }

  /** Returns an Effect that makes the call. The policy defaults to {@link equalBytesPolicy}. */
  private run(args: CallArgs, policy: AnyPolicy | undefined): Effect.Effect<unknown, CallError> {
    if (isPolicy(args.options)) return Effect.fail(this.toInvalidArgument(MISPLACED_POLICY))
    return Effect.withFiber((fiber) => {
      const interceptors = getInterceptors(fiber)
      if (interceptors.length === 0) return this.runOnce(fiber, args, policy)
      return this.intercept(interceptors, args, (changed) => this.runOnce(fiber, changed, policy))
    })
  }

  /** Passes a call through the interceptors, then calls `start` with the resulting arguments. */
  private intercept<A>(
    interceptors: ReadonlyArray<ClientInterceptor>,
    { request, options }: CallArgs,
    start: (args: CallArgs) => Effect.Effect<A, CallError>
  ): Effect.Effect<A, CallError> {
    const { to = this.port.system.members, metadata = NO_METADATA } = options ?? {}
    const timeoutMs = toMillis(options?.timeout ?? CALL_TIMEOUT_MS)
    const call = { method: this.info.fullName, request, metadata, to, timeoutMs }
    return interceptCall(interceptors, call, ({ request, onOutcome, timeoutMs, ...changed }) => {
      // Restore the options that no interceptor changed. An omitted `to` follows a membership
      // change between two attempts, and an error can quote a malformed `timeout`.
      const changedOptions = {
        ...options,
        metadata: changed.metadata,
        // Another request may be invalid, or need more room in the reply.
        ...(request !== call.request && { bundling: undefined }),
        ...(changed.to !== call.to && { to: changed.to }),
        ...(!Object.is(timeoutMs, call.timeoutMs) && { timeout: timeoutMs })
      }
      // An interceptor may run this Effect several times, and each run must be a new call.
      return Effect.suspend(() => start({ request, options: changedOptions, observe: onOutcome }))
    })
  }

  private runOnce(
    fiber: Fiber.Fiber<any, any>,
    args: CallArgs,
    policy: AnyPolicy | undefined
  ): Effect.Effect<unknown, CallError> {
    const spec = this.makeSpec(args)
    if (spec instanceof CallError) return Effect.fail(spec)
    const { fullName, call: kind } = this.info
    const oneWay = kind === "unicast" || kind === "multicast"
    const span = oneWay ? undefined : traceCall(fiber, fullName)
    const call = runCall(followClock(this.port, fiber), this.setPolicy(spec, policy))
    if (span === undefined) return call
    spec.trace = span.context
    return Effect.onExit(call, (exit) => Effect.sync(() => span.end(exit)))
  }

  private setPolicy(spec: Spec, policy: AnyPolicy | undefined): Spec {
    spec.policy = policy ?? equalBytesPolicy
    if (policy !== undefined) return spec
    spec.decode = this.decodeReply
    const { onReply } = spec
    if (onReply === undefined) return spec
    return { ...spec, onReply: (node, { message }, status) => onReply(node, message, status) }
  }

  private correctable(defaultPolicy: AnyPolicy | undefined) {
    return (request: object, options?: AnyOptions) =>
      this.stream({ request, options }, (port, spec) =>
        streamCorrectables(port, this.setPolicy(spec, options?.policy ?? defaultPolicy))
      )
  }

  private replies() {
    return (request: object, options?: CallOptions) =>
      this.stream({ request, options }, streamReplies)
  }

  private readonly quorumStream = (request: object, options?: CallOptions) =>
    this.stream({ request, options }, readStreams)

  private readonly rpcStream = (node: NodeId, request: object, options?: CallOptions) =>
    Stream.map(
      this.quorumStream(request, { ...options, to: this.targets.resolveOne(node) }),
      ({ message }) => message
    )

  /** Returns a Stream that starts a new call, or sequence of calls, every time it runs. */
  private stream<A>(
    args: CallArgs,
    run: (port: CallPort, spec: Spec) => Stream.Stream<A, CallError>
  ): Stream.Stream<A, CallError> {
    if (isPolicy(args.options)) return Stream.fail(this.toInvalidArgument(MISPLACED_POLICY))
    const open = (current: CallArgs) =>
      Effect.withFiber((fiber) => {
        const spec = this.makeSpec(current)
        if (spec instanceof CallError) return Effect.fail(spec)
        const span = traceCall(fiber, this.info.fullName)
        const port = followClock(this.port, fiber)
        if (span === undefined) return Effect.succeed(run(port, spec))
        const tracedStream = run(port, { ...spec, trace: span.context })
        return Effect.succeed(
          Stream.onExit(tracedStream, (exit) => Effect.sync(() => span.end(exit)))
        )
      })
    return Stream.unwrap(
      Effect.withFiber((fiber) => {
        const interceptors = getInterceptors(fiber)
        if (interceptors.length === 0) return open(args)
        // The call starts inside `next`, but belongs to the stream's scope so that it outlives the
        // interceptors.
        let opened = 0
        const pull = Effect.flatMap(Effect.scope, (scope) =>
          this.intercept(interceptors, args, (changed) => {
            opened++
            return Scope.provide(Effect.flatMap(open(changed), Stream.toPull), scope)
          })
        )
        // The last stream's error does not cover the others that an interceptor has opened.
        return Effect.map(pull, (started) =>
          Stream.mapError(Stream.fromPull(Effect.succeed(started)), (error) =>
            opened > 1 ? markUncertain(error) : error
          )
        )
      })
    )
  }

  private readonly decodeReply = (body: Uint8Array): DecodedReply => ({
    message: this.decode(body),
    body
  })

  private makeSpec({ request, options, observe }: CallArgs): Spec | CallError {
    const { fullName: name, id: method, call, signed, readOnly } = this.info
    try {
      const targets = this.targets.resolve(options?.to)
      const timeoutMs = parseTimeoutMs(options)
      const hedgeMs = parseHedgeMs(options)
      const body = this.encodeBodies(request, targets)
      const metadata = encodeCallMetadata(options)
      // Define the fields that are set later too, so that V8 sees only one object shape.
      const spec: Spec = {
        name,
        method,
        call,
        signed,
        readOnly,
        body,
        targets,
        timeoutMs,
        hedgeMs,
        metadata,
        bundling: this.mayBundle ? options?.bundling : undefined,
        decode: this.decode,
        policy: FIRST,
        trace: undefined,
        done: undefined
      }
      return observe === undefined ? spec : { ...spec, ...toOutcomeHooks(observe) }
    } catch (error) {
      if (!(error instanceof InvalidCallError)) throw error
      return this.toInvalidArgument(error.message)
    }
  }

  private toInvalidArgument(detail: string): CallError {
    const progress = { needed: 1, received: 0, outcomes: [] }
    return toCallError(this.info.fullName, { code: "invalid_argument", detail, ...progress })
  }

  /** Encodes the requests eagerly, so that modifying them cannot affect a call in flight. */
  private encodeBodies(
    requests: object | RequestFactory,
    targets: ReadonlyArray<NodeId>
  ): QuorumCallSpec<any, any>["body"] {
    if (typeof requests !== "function") {
      const body = this.encodeRequest(requests)
      return () => body
    }
    const bodies = new Map<NodeId, Uint8Array>()
    for (const node of targets) {
      const request = (requests as RequestFactory)(node)
      if (request !== undefined) bodies.set(node, this.encodeRequest(request))
    }
    return (node) => bodies.get(node)
  }

  private encodeRequest(request: object): Uint8Array {
    let bytes: Uint8Array
    try {
      bytes = this.input.encode(request)
    } catch (cause) {
      throw new InvalidCallError(getErrorMessage(cause))
    }
    const invalidField =
      findBytes(bytes, REPLACEMENT_BYTES) >= 0 ? findLoneSurrogate(request) : undefined
    if (invalidField !== undefined)
      throw new InvalidCallError(
        `invalid string in ${invalidField}: unpaired UTF-16 surrogate; avoid ` +
          "splitting characters or call toWellFormed()"
      )
    return bytes
  }
}

/**
 * The UTF-8 encoding of U+FFFD, which the encoder substitutes for an unpaired surrogate. A
 * request whose encoding lacks these bytes does not need to be searched for surrogates.
 */
const REPLACEMENT_BYTES = Uint8Array.of(0xef, 0xbf, 0xbd)

/** Returns the name of a field that contains an unpaired surrogate, which UTF-8 cannot encode. */
const findLoneSurrogate = (value: unknown, name = "the request"): string | undefined => {
  if (typeof value === "string") return value.isWellFormed() ? undefined : name
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return undefined
  for (const [key, part] of Object.entries(value)) {
    const invalidField =
      findLoneSurrogate(key, name) ?? findLoneSurrogate(part, Array.isArray(value) ? name : key)
    if (invalidField !== undefined) return invalidField
  }
  return undefined
}

/** @throws InvalidCallError if the metadata is too large */
const encodeCallMetadata = ({ metadata }: CallOptions = {}): Uint8Array | undefined => {
  if (metadata === undefined) return undefined
  const bytes = encodeMetadata(metadata)
  if (bytes.length <= METADATA_BYTES_MAX) return bytes.length === 0 ? undefined : bytes
  throw new InvalidCallError(
    `metadata is too large: ${bytes.length} bytes (limit: ${METADATA_BYTES_MAX})`
  )
}

/** Creates the hooks that report each node's outcome to an interceptor. */
const toOutcomeHooks = (
  observe: NonNullable<ClientCall["onOutcome"]>
): Pick<StreamSpec<unknown>, "onReply" | "onNodeFailure" | "onOpened" | "onEnded"> => ({
  onReply: (node, reply, status) =>
    observe({ node, reply: reply as object, ...readHeaders(status) }),
  onOpened: (node, status) => observe({ node, opened: true, ...readHeaders(status) }),
  onEnded: (node, status) => observe({ node, ended: true, ...readHeaders(status) }),
  onNodeFailure: (node, { code: reason, detail, status }) =>
    observe({ node, code: toCode(reason, status), reason, detail, ...readHeaders(status) })
})

const readHeaders = (status: Uint8Array | undefined) => {
  const { headers, trailers } = readStatus(status)
  return { headers: joinHeaders(headers), trailers: joinHeaders(trailers) }
}

/** @throws InvalidCallError if `timeout` is malformed, not positive or above the limit */
const parseTimeoutMs = ({ timeout = CALL_TIMEOUT_MS }: CallOptions = {}): number => {
  const timeoutMs = toMillis(timeout)
  if (timeoutMs > 0 && timeoutMs <= CALL_TIMEOUT_MS_MAX) return timeoutMs
  throw new InvalidCallError(
    `invalid timeout ${formatDuration(timeout)}: expected more than 0 and at most ` +
      `${CALL_TIMEOUT_MS_MAX} ms, such as "2 seconds"`
  )
}

/** @throws InvalidCallError if `hedge` is malformed or negative */
const parseHedgeMs = ({ hedge }: AnyOptions = {}): number | undefined => {
  if (hedge === undefined) return undefined
  const hedgeMs = toMillis(hedge)
  if (hedgeMs >= 0) return hedgeMs
  throw new InvalidCallError(
    `invalid hedge ${formatDuration(hedge)}: expected 0 or more, such as "20 millis"`
  )
}

interface ValidatedTargets {
  readonly requested: ReadonlyArray<NodeId>
  readonly nodes: ReadonlyArray<NodeId>
}

/**
 * Validates, deduplicates and sorts a call's target nodes. Resolving the same input again returns
 * the same array object. The client's call table caches what it derives from a list of targets by
 * the array's identity, so a new array for every call would defeat that cache.
 */
class TargetResolver {
  private readonly port: CallPort
  /** The quorum system for which the caches are valid. A membership change replaces it. */
  private system: CallPort["system"]
  private singles = new Map<NodeId, ReadonlyArray<NodeId>>()
  private checked = new WeakMap<object, ValidatedTargets>()

  constructor(port: CallPort) {
    this.port = port
    this.system = port.system
  }

  resolveOne(node: NodeId): ReadonlyArray<NodeId> {
    const system = this.refreshSystem()
    const cached = this.singles.get(node)
    if (cached !== undefined) return cached
    const single = [node]
    if (system.rank(node) >= 0) this.singles.set(node, single)
    return single
  }

  /** @throws InvalidCallError if `to` is empty or contains an unknown node */
  resolve(to: CallOptions["to"]): ReadonlyArray<NodeId> {
    const system = this.refreshSystem()
    // Only `system.members` itself means "all members" and follows a membership change. Any other
    // array keeps referring to the nodes that it lists, even if they are currently all the members.
    if (to === undefined || to === system.members) return system.members
    const cached = this.checked.get(to)
    // The caller may have modified the array since it was cached.
    if (
      cached?.requested.length === to.length &&
      cached.requested.every((node, i) => node === to[i])
    )
      return cached.nodes
    const nodes = [...new Set(to)].sort((a, b) => a - b)
    // Use `findIndex`, because `find` cannot distinguish an `undefined` element from no match.
    const unknown = nodes.findIndex((node) => system.rank(node) < 0)
    if (unknown >= 0) {
      const members = system.members.join(", ")
      throw new InvalidCallError(`unknown node ${nodes[unknown]}: expected one of ${members}`)
    }
    if (nodes.length === 0) {
      throw new InvalidCallError(
        '"to" is empty: list at least one node, or omit it to call all members'
      )
    }
    this.checked.set(to, { requested: [...to], nodes })
    return nodes
  }

  private refreshSystem(): CallPort["system"] {
    const { system } = this.port
    if (system === this.system) return system
    this.system = system
    this.singles = new Map()
    this.checked = new WeakMap()
    return system
  }
}
