/**
 * Merges the streams of replicas that may be Byzantine. Correct replicas send the same sequence of
 * messages, so the n-th message is accepted once enough replicas have sent it as their n-th.
 *
 * Invariant: each replica has at most one message buffered. A replica's stream is not read past a
 * message until that position has been accepted, so a faulty replica cannot exhaust memory.
 */
import type { NodeId } from "../../../../src/base/NodeId.ts"
import type { Collector } from "../../../../src/quorum/Policy.ts"
import { Waiters } from "../signals.ts"

/**
 * Yields the accepted messages, until all streams have ended or `signal` aborts. It waits
 * indefinitely if the replicas disagree, so the caller needs a timeout.
 *
 * @param startVote returns the collector that decides one message
 */
export async function* mergeMatching<A>(
  streams: ReadonlyMap<NodeId, AsyncIterable<A>>,
  startVote: () => Pick<Collector<A, A>, "add">,
  signal: AbortSignal
): AsyncGenerator<A, void> {
  const [advanced, decided] = [new Waiters(), new Waiters()]
  let [yielded, open, vote] = [0, streams.size, startVote()]
  let accepted: { readonly result: A } | undefined
  const read = async (node: NodeId, stream: AsyncIterable<A>): Promise<void> => {
    let count = 0
    for await (const message of stream) {
      // A replica that lags skips the messages that were accepted without it.
      if (count++ < yielded) continue
      const next = advanced.wait()
      accepted ??= vote.add(node, message)
      if (accepted !== undefined) decided.resolve()
      if (signal.aborted) return
      await next
    }
  }
  const onEnded = (): void => {
    if (--open === 0) decided.resolve()
  }
  signal.addEventListener("abort", () => advanced.resolve(), { once: true })
  for (const [node, stream] of streams) read(node, stream).then(onEnded, onEnded)
  for (;;) {
    if (accepted === undefined && open > 0) await decided.wait(signal)
    if (accepted === undefined) return
    const { result } = accepted
    ;[yielded, accepted, vote] = [yielded + 1, undefined, startVote()]
    advanced.resolve()
    yield result
  }
}
