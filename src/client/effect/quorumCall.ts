/** Wraps the callback-based `CallPort` API, exposing results as Effects and replies as Streams. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import { type Correctable, makeCorrectable } from "../../quorum/correctable.ts"
import type { Policy } from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { CallPort, CallResult, CallSpec, FailedCall } from "../callTypes.ts"
import { type CallError, toCallError } from "./CallError.ts"

export interface QuorumCallSpec<R, A> extends Omit<CallSpec<R, A>, "done"> {
  /** The method's name for error messages, in the form `package.Service/Method`. */
  readonly name: string
}

/**
 * Calls `spec.targets` and succeeds with the policy's result. Each run of the Effect is a new call.
 * It fails with {@link CallError} as soon as the policy cannot be satisfied, or after
 * `spec.timeoutMs`. Interrupting it cancels the call on the nodes that have not replied.
 */
export const quorumCall = <R, A>(
  port: Pick<CallPort, "start">,
  spec: QuorumCallSpec<R, A>
): Effect.Effect<A, CallError> => Effect.suspend(() => runCall(port, { ...spec, done: undefined }))

/** The spec of a single call. Each stage completes it in place, so that it is never copied. */
export type CallDraft<R, A> = {
  -readonly [Key in keyof QuorumCallSpec<R, A>]: QuorumCallSpec<R, A>[Key]
} & { done: CallSpec<R, A>["done"] | undefined }

/** Like {@link quorumCall}, but takes ownership of `draft`, so the Effect must run only once. */
export const runCall = <R, A>(
  port: Pick<CallPort, "start">,
  draft: CallDraft<R, A>
): Effect.Effect<A, CallError> =>
  // The callback declares only `resume`. If it also declared the `signal` parameter, Effect would
  // allocate an `AbortSignal` for every call.
  Effect.callback<A, CallError>((resume) => {
    draft.done = makeDone(draft.name, resume)
    return Effect.sync(port.start(draft as CallSpec<R, A>))
  })

/** Do not inline this: V8 puts a function literal that is assigned to a property in old space. */
const makeDone =
  <A>(name: string, resume: (effect: Effect.Effect<A, CallError>) => void) =>
  (result: CallResult<A>): void =>
    resume(result.ok ? Effect.succeed(result.value) : Effect.fail(toCallError(name, result)))

/**
 * Calls `spec.targets` and emits each node's reply as it arrives. The stream ends when every node
 * has replied or failed permanently. It fails with {@link CallError} at the deadline, or if every
 * node fails. Ending or interrupting it early cancels the call. Each node replies at most once,
 * which bounds the buffer.
 */
export const streamReplies = <R>(
  port: CallPort,
  spec: Omit<QuorumCallSpec<R, never>, "policy">
): Stream.Stream<Vote<R>, CallError> =>
  Stream.callback<Vote<R>, CallError>((queue) =>
    Effect.acquireRelease(
      Effect.sync(() =>
        port.start<R, void>({
          ...spec,
          policy: allRepliesPolicy,
          onReply: (from, message, status) => {
            spec.onReply?.(from, message, status)
            Queue.offerUnsafe(queue, { from, message })
          },
          done: (result) => {
            if (result.ok || endsNormally(result)) Queue.endUnsafe(queue)
            else Queue.failCauseUnsafe(queue, Cause.fail(toCallError(spec.name, result)))
          }
        })
      ),
      (cancel) => Effect.sync(cancel)
    )
  )

/**
 * Calls `spec.targets` and emits the policy's preliminary results, followed by its final result.
 * It fails like {@link quorumCall}, and buffers at most one result per node.
 */
export const streamCorrectables = <R, A>(
  port: CallPort,
  spec: QuorumCallSpec<R, A>
): Stream.Stream<Correctable<A>, CallError> =>
  Stream.callback((queue) => {
    const emit = (result: Correctable<A>) => Queue.offerUnsafe(queue, result)
    const policy = makeCorrectable(spec.policy, emit)
    return Effect.flatMap(quorumCall(port, { ...spec, policy }), (final) => {
      emit(final)
      return Queue.end(queue)
    })
  })

/** An empty stream would hide a total failure, such as a request that every node has rejected. */
const endsNormally = ({ outcomes, received }: FailedCall): boolean =>
  outcomes.length === 0 || (received > 0 && outcomes.every(({ outcome }) => outcome !== "pending"))

/** Succeeds once every target has replied. Unlike `Quorum.all`, it keeps waiting on failure. */
const allRepliesPolicy: Policy<unknown, void> = {
  start: (_, targets) => {
    let received = 0
    return {
      add: () => (++received === targets.count ? { result: undefined } : undefined),
      canSucceed: (pending) => pending.count > 0,
      needed: targets.count,
      received: () => received
    }
  }
}
