/**
 * The Effects that request handlers return, from their start until their results arrive.
 *
 * The engine cannot run an Effect. It hands the Effect to the host under a token, and keeps the
 * handler's invocation so that it can execute the resulting step later.
 *
 * Invariants:
 * - An Effect is charged to its client's account while it is running or queued.
 * - Of the Effects in one client's queue, only the oldest is running. The exception is an Effect
 *   marked with `MAYBE_PER_CLIENT`, which runs its interceptors and then waits until it is oldest.
 */

import { assert } from "../../../base/assert.ts"
import { type Memory, OVERHEAD } from "../../../base/memory.ts"
import type { Invocation } from "../handlers/method.ts"
import type { Outbox } from "../outbox.ts"
import { MAYBE_PER_CLIENT, type MaybePerClient } from "../types/protocol.ts"

export class HandlerEffects {
  /** The invocations whose Effects are running or queued. */
  readonly byToken = new Map<number, Invocation>()
  private readonly queues = new ClientQueues()
  private readonly outbox: Outbox
  private readonly memory: Memory

  constructor(outbox: Outbox, memory: Memory) {
    this.outbox = outbox
    this.memory = memory
  }

  get size(): number {
    return this.byToken.size
  }

  /**
   * Asks the host to run an Effect, and returns the token that its `effectResult` input will carry.
   * @param client if set, the Effect is queued behind this client's earlier Effects
   */
  start(invocation: Invocation, effect: unknown, client: string | undefined): number {
    this.charge(invocation, 1)
    const token = this.outbox.nextToken()
    this.byToken.set(token, invocation)
    if (client === undefined) this.run(token, effect)
    else if (this.queues.has(client) && MAYBE_PER_CLIENT in (effect as object)) {
      const gated = (effect as MaybePerClient)[MAYBE_PER_CLIENT]()
      // The signal has its own token, so the engine ignores its result.
      this.queues.enter(client, token, () => this.outbox.runEffect(gated.signal))
      this.run(token, gated.effect)
    } else this.queues.enter(client, token, () => this.run(token, effect))
    return token
  }

  /** Starts a client's next queued Effect, after the Effect `token` has ended or been released. */
  startNext(token: number): void {
    this.queues.leave(token)
  }

  private run(token: number, effect: unknown): void {
    const call = this.byToken.get(token)?.call
    const about = call && { lane: call.session.key, index: call.index }
    this.outbox.emit({ kind: "run", token, effect, about })
  }

  /** Removes an Effect that has ended or was interrupted. */
  end(token: number): void {
    const invocation = this.byToken.get(token)
    assert(invocation !== undefined, "an Effect must end only once")
    this.charge(invocation, -1)
    this.byToken.delete(token)
    this.startNext(token)
  }

  private charge(invocation: Invocation, sign: 1 | -1): void {
    const { call, client = "" } = invocation
    this.memory.charge(call?.client ?? client, "handlers", sign * getHandlerBytes(invocation))
  }
}

/** The Effect of a call that polls a stream is the runtime's own, and its call pays for it. */
export const getHandlerBytes = ({ method, bytes = 0 }: Invocation): number =>
  method.spec.isLongPoll === true ? 0 : OVERHEAD.handler + bytes

/**
 * Runs each client's Effects sequentially, for handlers that request it with `PER_CLIENT`. Every
 * queued Effect is also in `HandlerEffects.byToken`, so the accounts bound these queues.
 */
class ClientQueues {
  private readonly byClient = new Map<string, EffectQueue>()
  private readonly byToken = new Map<number, EffectQueue>()

  has(client: string): boolean {
    return this.byClient.has(client)
  }

  /** Enqueues an Effect, and calls `onTurn` as soon as that Effect is the first in its queue. */
  enter(client: string, token: number, onTurn: () => void): void {
    let queue = this.byClient.get(client)
    if (queue === undefined) {
      queue = { client, turns: new Map() }
      this.byClient.set(client, queue)
    }
    queue.turns.set(token, onTurn)
    this.byToken.set(token, queue)
    if (queue.turns.size === 1) onTurn()
  }

  /** Dequeues an Effect. If that Effect was the first, the turn passes to the next Effect. */
  leave(token: number): void {
    const queue = this.byToken.get(token)
    if (queue === undefined) return
    const { client, turns } = queue
    const [first] = turns.keys()
    turns.delete(token)
    this.byToken.delete(token)
    const [onTurn] = turns.values()
    if (onTurn === undefined) this.byClient.delete(client)
    else if (first === token) onTurn()
  }
}

interface EffectQueue {
  readonly client: string
  /** The `onTurn` callbacks by token, in arrival order. Only the first has been called. */
  readonly turns: Map<number, () => void>
}
