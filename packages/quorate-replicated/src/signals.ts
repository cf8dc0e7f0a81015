/**
 * Waits and iterators that an `AbortSignal` can cancel.
 *
 * Invariant: a wait that has ended leaves nothing behind, neither a listener on the signal nor a
 * reference from the event that it waited for. In an idle service, that event may never occur.
 */

/**
 * The options of an operation that you can cancel.
 * @inline
 */
export interface WaitOptions {
  /** Cancels the operation when it aborts. */
  readonly signal?: AbortSignal | undefined
}

/** The options of a linearizable read. */
export interface ReadOptions extends WaitOptions {
  /**
   * The time to wait for a quorum, in milliseconds.
   * @defaultValue 10,000
   */
  readonly timeoutMs?: number | undefined
}

/**
 * The options of the change feed.
 * @inline
 */
export interface ChangesOptions extends WaitOptions {
  /**
   * The `position` of the last event that you processed, or 0 to start with the first command. Pass
   * an empty string to start with a `reset` event that contains the current state.
   * @defaultValue the current position
   */
  readonly after?: string | 0 | undefined
}

/** Settles like `promise`, unless `signal` aborts first. It then rejects with the abort reason. */
export const raceSignal = <A>(promise: Promise<A>, signal: AbortSignal | undefined): Promise<A> => {
  if (signal === undefined) return promise
  const raced = Promise.withResolvers<A>()
  const abort = (): void => raced.reject(signal.reason)
  if (signal.aborted) abort()
  else signal.addEventListener("abort", abort)
  promise.then(raced.resolve, raced.reject)
  return raced.promise.finally(() => signal.removeEventListener("abort", abort))
}

/** Like `AbortSignal.any`, but the result does not depend on garbage collection. */
export const anySignal = (signals: Array<AbortSignal>): AbortSignal => {
  const signal = AbortSignal.any(signals)
  // Until the signal has had a listener, Node.js 24 only polls its sources through weak references.
  // It then misses the abort of a source that has been collected.
  const listener = (): void => {}
  signal.addEventListener("abort", listener)
  signal.removeEventListener("abort", listener)
  return signal
}

/** The callers that are waiting for an event. Unlike a promise, it releases canceled callers. */
export class Waiters<A = void> {
  private readonly waiting = new Set<PromiseWithResolvers<A>>()

  get size(): number {
    return this.waiting.size
  }
  wait(signal?: AbortSignal): Promise<A> {
    const waiter = Promise.withResolvers<A>()
    this.waiting.add(waiter)
    return raceSignal(waiter.promise, signal).finally(() => this.waiting.delete(waiter))
  }
  readonly resolve = (value: A): void => {
    for (const { resolve } of this.waiting) resolve(value)
  }
  readonly reject = (reason: unknown): void => {
    for (const { reject } of this.waiting) reject(reason)
  }
}

/**
 * Returns a function whose concurrent callers share one call of `run`. They share the next call
 * rather than the one in flight, whose result may predate them.
 */
export const shareNextCall = <A>(run: () => Promise<A>): ((signal?: AbortSignal) => Promise<A>) => {
  let current = Promise.resolve()
  let next: Waiters<A> | undefined
  const start = (): Promise<A> => {
    next = undefined
    return run()
  }
  return (signal) => {
    if (next === undefined) {
      next = new Waiters()
      current = current.then(start).then(next.resolve, next.reject)
    }
    return next.wait(signal)
  }
}

/**
 * Returns an iterator that ends without an error as soon as `signal` aborts or its consumer calls
 * `return`. A plain generator would queue that call behind a pending `next`.
 *
 * @param generate must stop waiting, by returning or throwing, when the signal it receives aborts
 */
export const makeCancelable = <A>(
  signal: AbortSignal | undefined,
  generate: (ended: AbortSignal) => AsyncIterable<A>
): AsyncGenerator<A, void> => {
  const ended = new AbortController()
  const end = (): void => ended.abort()
  async function* iterate(): AsyncGenerator<A, void> {
    if (signal?.aborted) return
    signal?.addEventListener("abort", end)
    try {
      for await (const item of generate(ended.signal)) {
        if (ended.signal.aborted) return
        yield item
      }
    } catch (error) {
      if (!ended.signal.aborted) throw error
    } finally {
      signal?.removeEventListener("abort", end)
    }
  }
  const iterator = iterate()
  const { return: finish, throw: fail } = iterator
  iterator.return = (value) => {
    end()
    return finish.call(iterator, value)
  }
  iterator.throw = async (error) => {
    await iterator.return()
    return fail.call(iterator, error)
  }
  return iterator
}
