/**
 * The order in which a leader should serve pending calls: fair queuing by client and by bytes.
 *
 * Each call receives a *tag* on arrival: the virtual time at which it would finish if all waiting
 * clients were served at the same rate in bytes. Calls are handed out in the order of their tags.
 *
 * Tags alone would starve a large call. It does not fit in a batch that begins with small calls,
 * and a stream of small calls advances virtual time very slowly. The oldest call therefore goes
 * first once another call has overtaken it, which gives it at least every second batch.
 *
 * Invariants:
 * - A client's calls are handed out in their order of arrival.
 * - Reading the queue does not change it. The protocol keeps a cursor of what it has proposed.
 *
 * @source Demers, Keshav and Shenker, Analysis and simulation of a fair queueing algorithm,
 * SIGCOMM 1989
 */

/** The fields of a call that the queue uses. */
export interface Queued<Call> {
  /** The call's position in order of arrival. */
  readonly number: number
  readonly body: Uint8Array
  /** The number of operations in the request, which is 1 unless it is a bundle. */
  readonly operations: number
  tag: number
  /** The neighbors in the queue of the call's client. */
  previous: Call | undefined
  next: Call | undefined
}

/**
 * Covers a call, and the calls that preceded it in the queue when the call `newest` had just
 * arrived. A later arrival can have a lower tag, so a cursor may need several bounds.
 * @inline
 */
type Bound = {
  /** The call's virtual finish time. */
  readonly tag: number
  /** The call's number. */
  readonly number: number
  /** The number of the newest call at that time. */
  readonly newest: number
}
export type Bounds = ReadonlyArray<Bound>

/**
 * The pending calls that a leader has already taken, or 0 for none. It is plain data, and becomes
 * meaningless when the node restarts.
 */
export type CallCursor = 0 | ReadonlyArray<Bound>

type Position = Pick<Bound, "tag" | "number">
const compare = (a: Position, b: Position): number => a.tag - b.tag || a.number - b.number

export const isCovered = (bounds: Bounds, call: Position): boolean => {
  for (const bound of bounds)
    if (call.number <= bound.newest && compare(call, bound) <= 0) return true
  return false
}

/** Adds a bound, and omits the bounds that it makes redundant. */
export const extendCursor = (bounds: Bounds, added: Bound): Bounds => [
  ...bounds.filter((bound) => bound.newest > added.newest || compare(bound, added) > 0),
  added
]

export interface BatchLimits {
  readonly bytes: number
  readonly countMax: number
}

export class FairQueue<Call extends Queued<Call>> {
  /** The clients that have a call in the queue. */
  private readonly clients = new Map<string, { first: Call; last: Call }>()
  /** The bytes that each waiting client is owed since the queue was last empty. */
  virtualTime = 0
  /** Whether a call has been served since `virtualTime` was last corrected. */
  private hasAdvanced = false
  private readonly batch: BatchLimits

  constructor(batch: BatchLimits = { bytes: 262_144, countMax: 512 }) {
    this.batch = batch
  }

  /** Even an empty operation takes up part of a batch, but any call fits in one batch. */
  private getCost({ body, operations }: Call): number {
    const { bytes, countMax } = this.batch
    return body.length + Math.ceil(bytes * Math.min(1, operations / countMax))
  }

  /** Returns the tag, above `afterTag`, that the call would receive if the client sent it now. */
  getNextTag(client: string, call: Call, afterTag = 0): number {
    if (this.hasAdvanced) this.correctTime()
    const lastTag = this.clients.get(client)?.last.tag ?? 0
    return Math.max(this.virtualTime, lastTag, afterTag) + this.getCost(call)
  }

  add(client: string, call: Call, afterTag: number): void {
    const queue = this.clients.get(client)
    call.tag = this.getNextTag(client, call, afterTag)
    if (queue === undefined) return void this.clients.set(client, { first: call, last: call })
    call.previous = queue.last
    queue.last.next = call
    queue.last = call
  }

  /** @param isServed is false if the call is dropped, which a client can cause at will */
  delete(client: string, call: Call, isServed: boolean): void {
    const { previous, next } = call
    if (isServed) this.virtualTime += Math.ceil(this.getCost(call) / this.clients.size)
    this.hasAdvanced ||= isServed
    const queue = this.clients.get(client)!
    if (previous !== undefined) previous.next = next
    else if (next !== undefined) queue.first = next
    else this.clients.delete(client)
    if (next !== undefined) next.previous = previous
    else if (previous !== undefined) queue.last = previous
    call.previous = call.next = undefined
    if (this.clients.size > 0) return
    this.virtualTime = 0
    this.hasAdvanced = false
  }

  /**
   * Keeps virtual time level with the waiting client that is owed the most. If it lagged, a new
   * client would take over. If it led, a Byzantine leader could put a new call behind a backlog by
   * serving other calls first.
   */
  private correctTime(): void {
    let [start, finish] = [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]
    for (const { first } of this.clients.values()) {
      start = Math.min(start, first.tag - this.getCost(first))
      finish = Math.min(finish, first.tag)
    }
    this.virtualTime = Math.min(Math.max(this.virtualTime, start), finish)
    this.hasAdvanced = false
  }

  /**
   * Returns a function that returns the calls beyond the bounds one by one, in the order of their
   * tags, and then `undefined`. The queue must not change in the meantime.
   */
  read(bounds: Bounds): () => Call | undefined {
    // Each client's next call, with the lowest tag last.
    const heads: Array<Call> = []
    for (const { first } of this.clients.values()) {
      let head: Call | undefined = first
      while (head !== undefined && isCovered(bounds, head)) head = head.next
      if (head !== undefined) heads.push(head)
    }
    heads.sort((a, b) => compare(b, a))
    return () => {
      const call = heads.at(-1)
      const next = call?.next
      if (next === undefined) return heads.pop()
      let at = heads.length - 1
      for (; at > 0 && compare(heads[at - 1]!, next) < 0; at--) heads[at] = heads[at - 1]!
      heads[at] = next
      return call
    }
  }
}
