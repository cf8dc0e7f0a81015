/**
 * The client side of server-streaming methods. The server side is in
 * src/protocol/handlerStreams.ts.
 *
 * The client reads each node's stream with a sequence of long-poll calls. Every call carries the
 * number of items received so far, so a retry neither loses nor duplicates items. The next call
 * starts only when the consumer has accepted the previous batch, which provides backpressure.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import {
  ReadStreamRequest_Action as Action,
  ReadStreamRequestSchema,
  ReadStreamResponseSchema
} from "../../../gen/quorate/v1/stream_pb.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { selectFailure } from "../../client/callOutcome.ts"
import type {
  CallPort,
  CallResult,
  CallSpec,
  FailedCall,
  TargetOutcome
} from "../../client/callTypes.ts"
import { type CallError, toCallError } from "../../client/effect/CallError.ts"
import type { QuorumCallSpec } from "../../client/effect/quorumCall.ts"
import { STREAM_ID_BYTES } from "../../protocol/streamMethod.ts"
import { first } from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import {
  ITEM_OVERHEAD_BYTES,
  STREAM_BYTES_MAX,
  STREAM_IDLE_MS_MAX,
  STREAM_WAIT_MS
} from "../../server/streamBuffer.ts"
import { CALL_TIMEOUT_MS_MAX } from "../../wire/messages/message.ts"
import { readStatus } from "../../wire/status.ts"
import { randomBytes } from "../transport/clocks.ts"

/** The maximum number of items that a correct node sends in one response. */
const ITEMS_MAX = 1 + STREAM_BYTES_MAX / ITEM_OVERHEAD_BYTES

const FORGOTTEN = new Set<FailedCall["code"]>(["outcome_unknown", "epoch_ended", "epoch_gone"])
/** Each of several membership changes in quick succession can fail a read. */
const RETRIES_MAX = 16

/**
 * A streaming call. Its `timeoutMs` limits how long a node may be unreachable, not how long the
 * stream may last. Its `onReply` receives each item.
 */
export type StreamSpec<R> = Omit<QuorumCallSpec<R, never>, "policy"> & {
  /** Receives a node's headers, if there are any, once and before that node's first item. */
  readonly onOpened?: ((from: NodeId, status: Uint8Array) => void) | undefined
  /** Called when a node's stream ends successfully with headers or trailers. */
  readonly onEnded?: ((from: NodeId, status: Uint8Array) => void) | undefined
  /** The time until the whole stream's deadline, of which the handler is informed. */
  readonly deadlineMs?: number | undefined
}
/** Only a stream from several nodes needs the quorum system. */
type Port = Pick<CallPort, "start"> & Partial<Pick<CallPort, "system">>
type ItemSink<R> = (items: ReadonlyArray<Vote<R>>) => Effect.Effect<unknown>

/**
 * Merges the streams of all targets. Each node's items are emitted in order and exactly once. The
 * merged stream ends when every node's stream has ended. If any node's stream failed, the merged
 * stream fails only then. Ending or interrupting the merged stream stops the streams on the nodes.
 */
export const readStreams = <R>(
  port: Port,
  spec: StreamSpec<R>
): Stream.Stream<Vote<R>, CallError> =>
  Stream.callback<ReadonlyArray<Vote<R>>, CallError>(
    Effect.fnUntraced(function* (queue) {
      const { system } = port
      const emit: ItemSink<R> = (items) => Queue.offer(queue, items)
      const readers = spec.targets.map((node) => new StreamReader(port, spec, node).read(emit))
      const failures = yield* Effect.all(readers.map(captureError), { concurrency: "unbounded" })
      if (failures.some((failure) => failure !== undefined))
        return yield* toCallError(spec.name, mergeFailures(system, spec.targets, failures))
      yield* Queue.end(queue)
    }),
    { bufferSize: 1 }
  ).pipe(Stream.flattenIterable)

/** Reads one node's stream. */
class StreamReader<R> {
  private readonly port: Port
  private readonly spec: StreamSpec<R>
  private readonly node: NodeId
  private readonly targets: ReadonlyArray<NodeId>
  private readonly streamId = randomBytes(STREAM_ID_BYTES)
  private received = 0
  /** Whether the node has created the stream, or may have. */
  private isStarted = false
  /** Whether the headers have arrived. A node repeats them until an item is acknowledged. */
  private hasHeaders = false

  constructor(port: Port, spec: StreamSpec<R>, node: NodeId) {
    this.port = port
    this.spec = spec
    this.node = node
    this.targets = [node]
  }

  read(emit: ItemSink<R>): Effect.Effect<void, FailedCall> {
    // Keep-alives stop the node from expiring the stream while `emit` waits for a slow consumer.
    const startKeepAlive = () =>
      setInterval(() => this.sendControl(Action.KEEP_ALIVE), STREAM_IDLE_MS_MAX / 3)
    return Effect.acquireUseRelease(
      Effect.sync(startKeepAlive),
      () => this.readAll(emit),
      (timer, exit) =>
        Effect.sync(() => {
          clearInterval(timer)
          if (Exit.isFailure(exit)) this.sendControl(Action.CLOSE)
        })
    )
  }

  private readAll(emit: ItemSink<R>): Effect.Effect<void, FailedCall> {
    const { onReply, onNodeFailure, onOpened, onEnded } = this.spec
    const observe: PollSpec<R>["onReply"] =
      onReply &&
      ((from, { items, ended }, status) => {
        if (!this.hasHeaders && status !== undefined && readStatus(status).headers.length > 0) {
          this.hasHeaders = true
          onOpened?.(from, status)
        }
        for (const { message } of items) onReply(from, message, status)
        if (ended && status !== undefined) onEnded?.(from, status)
      })
    const next = this.poll({ onNodeFailure, onReply: observe }, RETRIES_MAX)
    return Effect.flatMap(next, ({ items, ended }) => {
      this.isStarted = true
      this.received += items.length
      const emitted = items.length === 0 ? Effect.void : emit(items)
      return ended ? Effect.asVoid(emitted) : Effect.andThen(emitted, this.readAll(emit))
    })
  }

  /**
   * Reads once. If the node has forgotten the call, because it has evicted its session or ended its
   * epoch, it may still have the stream, so the read is repeated.
   */
  private poll(
    observers: Pick<PollSpec<R>, "onReply" | "onNodeFailure">,
    retries: number
  ): Effect.Effect<StreamBatch<R>, FailedCall> {
    const readCall = Effect.callback<StreamBatch<R>, FailedCall>((resume) => {
      const done = (result: CallResult<StreamBatch<R>>): void =>
        resume(result.ok ? Effect.succeed(result.value) : Effect.fail(this.toFailure(result)))
      return Effect.sync(this.start({ ...this.makeSpec(Action.READ), ...observers, done }))
    })
    return Effect.catch(readCall, (failure) => {
      if (retries === 0 || !FORGOTTEN.has(failure.code)) return Effect.fail(failure)
      // Only `epoch_ended` shows that the handler has not run, and it must not run twice.
      this.isStarted ||= failure.code !== "epoch_ended"
      return this.poll(observers, retries - 1)
    })
  }

  /** A port accepts only members as targets, and a membership change may have removed the node. */
  private start(spec: PollSpec<R>): () => void {
    const { port, node } = this
    if (port.system?.rank(node) !== -1) return port.start(spec)
    const detail = `a membership change has removed node ${node}`
    const outcomes = [{ node, outcome: "failed", code: "unavailable", detail, ran: "no" }] as const
    spec.done({ ok: false, code: "unavailable", detail, needed: 1, received: 0, outcomes })
    return () => {}
  }

  /** Once the node has responded, the handler has run, even if the failed read had no effect. */
  private toFailure(read: FailedCall): FailedCall {
    if (!this.isStarted) return read
    return { ...read, outcomes: read.outcomes.map((outcome) => ({ ...outcome, ran: "yes" })) }
  }

  private sendControl(action: Action): void {
    this.start({ ...this.makeSpec(action), done: () => {} })
  }

  private makeSpec(action: Action) {
    const {
      body,
      decode,
      timeoutMs,
      deadlineMs = 0,
      onReply: _,
      onNodeFailure: __,
      ...spec
    } = this.spec
    const from = this.node
    const createsStream = action === Action.READ && !this.isStarted
    const [stream, received] = [this.streamId, BigInt(this.received)]
    const request = createsStream ? { request: body(from)!, deadlineMs } : {}
    const read = create(ReadStreamRequestSchema, { stream, received, action, ...request })
    const encoded = toBinary(ReadStreamRequestSchema, read)
    return {
      ...spec,
      targets: this.targets,
      body: () => encoded,
      // A node delays its response while it has no new items.
      isLongPoll: true,
      timeoutMs: Math.min(timeoutMs + STREAM_WAIT_MS, CALL_TIMEOUT_MS_MAX),
      policy: FIRST,
      decode: (bytes: Uint8Array): StreamBatch<R> => {
        const { items, ended } = fromBinary(ReadStreamResponseSchema, bytes)
        // The limit on a response's size is not enough. Empty items take two bytes each, so a
        // Byzantine node could make the client decode half a million of them per response.
        if (items.length > ITEMS_MAX)
          throw new Error(
            `too many stream items in one response: ${items.length} (limit: ${ITEMS_MAX})`
          )
        return { items: items.map((item) => ({ from, message: decode(item) })), ended }
      }
    }
  }
}

interface StreamBatch<R> {
  readonly items: ReadonlyArray<Vote<R>>
  readonly ended: boolean
}
type PollSpec<R> = CallSpec<StreamBatch<R>, StreamBatch<R>>
const FIRST = first<StreamBatch<any>>()

const captureError = <E>(effect: Effect.Effect<void, E>): Effect.Effect<E | undefined> =>
  Effect.match(effect, { onSuccess: () => undefined, onFailure: (error) => error })

/**
 * Combines the failures of the nodes' streams by the same rules as the failures of a quorum call.
 *
 * @param failures each target's failure, or `undefined` if its stream ended normally
 */
const mergeFailures = (
  system: Port["system"],
  targets: ReadonlyArray<NodeId>,
  failures: ReadonlyArray<FailedCall | undefined>
): Omit<FailedCall, "ok"> => {
  if (targets.length === 1) return failures[0]!
  const failed = failures.filter((failure) => failure !== undefined)
  const outcomes = failures.flatMap(
    (failure, i): ReadonlyArray<TargetOutcome> =>
      failure?.outcomes ?? [{ node: targets[i]!, outcome: "replied", ran: "yes" }]
  )
  const code = getCommon(failed.map((it) => it.code)) ?? "unavailable"
  // A handler's text is a node's claim, which `selectFailure` checks. Other text is the client's.
  const detail = getCommon(failed.map((it) => (it.code === "handler_failed" ? "" : it.detail)))
  const failure = { ...(detail && { detail }), ...selectFailure(code, outcomes, system!, false) }
  return { ...failure, needed: targets.length, received: targets.length - failed.length, outcomes }
}

/** Returns the value that all elements have, or `undefined` if they differ. */
const getCommon = <A>(values: ReadonlyArray<A>): A | undefined =>
  new Set(values).size === 1 ? values[0] : undefined
