/** Calls to many nodes: one answer as an Effect, or every reply as a Stream. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import { type Correctable, makeCorrectable } from "../../quorum/correctable.ts"
import type { Policy } from "../../quorum/Policy.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { CallPort, CallResult, CallSpec } from "../callTypes.ts"
import { CallError } from "./CallError.ts"

export interface QuorumCallSpec<R, A> extends Omit<CallSpec<R, A>, "done"> {
  /** "package.Service/Method", for errors. */
  readonly name: string
}

/**
 * Calls `spec.targets` and succeeds with the policy's answer; each run of the Effect is a new call.
 * Fails with {@link CallError} as soon as no answer is possible, at the latest after
 * `spec.deadlineMs`. Interrupting it cancels the call at the nodes that have not replied.
 */
export const quorumCall = <R, A>(
  port: Pick<CallPort, "start">,
  spec: QuorumCallSpec<R, A>
): Effect.Effect<A, CallError> =>
  // One parameter: Effect makes an abort signal only for a second one.
  Effect.callback<A, CallError>((resume) =>
    Effect.sync(
      port.start<R, A>({
        ...spec,
        done: (result) =>
          resume(result.ok ? Effect.succeed(result.value) : Effect.fail(toCallError(spec, result)))
      })
    )
  )

/**
 * Calls `spec.targets` and emits each node's reply as it comes, at most one per node. Ends when all
 * nodes have replied or failed for good; fails with {@link CallError} at the deadline. Ending or
 * interrupting the stream early cancels the call. Buffers at most one reply per node.
 */
export const streamReplies = <R>(
  port: CallPort,
  spec: Omit<QuorumCallSpec<R, never>, "policy" | "onReply">
): Stream.Stream<Vote<R>, CallError> =>
  Stream.callback<Vote<R>, CallError>((queue) =>
    Effect.acquireRelease(
      Effect.sync(() =>
        port.start<R, void>({
          ...spec,
          policy: allRepliesPolicy,
          onReply: (from, message) => Queue.offerUnsafe(queue, { from, message }),
          done: (result) => {
            if (result.ok || result.outcomes.every(({ outcome }) => outcome !== "pending")) {
              Queue.endUnsafe(queue)
            } else Queue.failCauseUnsafe(queue, Cause.fail(toCallError(spec, result)))
          }
        })
      ),
      (cancel) => Effect.sync(cancel)
    )
  )

/**
 * Calls `spec.targets` and emits answers of the policy that improve, the final one last. Fails like
 * {@link quorumCall}. Buffers at most one answer per node.
 */
export const streamCorrectables = <R, A>(
  port: CallPort,
  spec: QuorumCallSpec<R, A>
): Stream.Stream<Correctable<A>, CallError> =>
  Stream.callback((queue) => {
    const improved = (result: Correctable<A>) => Queue.offerUnsafe(queue, result)
    const policy = makeCorrectable(spec.policy, improved)
    return Effect.flatMap(quorumCall(port, { ...spec, policy }), (final) => {
      improved(final)
      return Queue.end(queue)
    })
  })

/** Has an answer when every target replied; none once some failed and none is pending. */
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

const toCallError = (
  { name: method }: { readonly name: string },
  { ok: _, ...failure }: Extract<CallResult<never>, { ok: false }>
): CallError => new CallError({ method, ...failure })
