/**
 * The Effects that request handlers return, from their start until their results arrive.
 *
 * The engine cannot run an Effect. It hands the Effect to the host under a token, and keeps the
 * handler's invocation so that it can execute the resulting step later.
 *
 * Invariants:
 * - At most `handlerRunsMax` Effects are running or queued, and no client can take all of them.
 * - Of the Effects in one client's queue, only the oldest is running.
 */

import { withinFairShare } from "../base/fairShare.ts"
import type { Invocation } from "./handlers/method.ts"
import type { Outbox } from "./outbox.ts"

export class HandlerEffects {
  /** The invocations whose Effects are running or queued. */
  readonly byToken = new Map<number, Invocation>()
  private readonly queues = new ClientQueues()
  private readonly outbox: Outbox
  private readonly max: number

  constructor(outbox: Outbox, max: number) {
    this.outbox = outbox
    this.max = max
  }

  get size(): number {
    return this.byToken.size
  }

  /** Returns true if one more Effect may run for the client. */
  canRun(client: string): boolean {
    return withinFairShare(this.size, this.max, () => {
      let clientEffects = 0
      for (const { call, client: name = "" } of this.byToken.values())
        if ((call?.client ?? name) === client) clientEffects++
      return clientEffects
    })
  }

  /**
   * Asks the host to run an Effect, and returns the token that its `effectResult` input will carry.
   * @param client if set, the Effect is queued behind this client's earlier Effects
   */
  start(invocation: Invocation, effect: unknown, client: string | undefined): number {
    const token = this.outbox.nextToken()
    this.byToken.set(token, invocation)
    if (client === undefined || this.queues.enter(client, token, effect)) this.run(token, effect)
    return token
  }

  /** Starts a client's next queued Effect, after the Effect `token` has ended or been released. */
  startNext(token: number): void {
    const next = this.queues.leave(token)
    if (next !== undefined) this.run(next.token, next.effect)
  }

  private run(token: number, effect: unknown): void {
    const call = this.byToken.get(token)?.call
    const about = call && { lane: call.session.key, index: call.index }
    this.outbox.emit({ kind: "run", token, effect, about })
  }

  /** Removes an Effect that has ended or was interrupted. */
  end(token: number): void {
    this.byToken.delete(token)
    this.startNext(token)
  }
}

/**
 * Runs each client's Effects sequentially, for handlers that request it with `PER_CLIENT`. Every
 * queued Effect is also in `HandlerEffects.byToken`, whose limit therefore bounds these queues.
 */
class ClientQueues {
  private readonly byClient = new Map<string, EffectQueue>()
  private readonly byToken = new Map<number, EffectQueue>()

  /** Enqueues an Effect, and returns true if it can start immediately. */
  enter(client: string, token: number, effect: unknown): boolean {
    let queue = this.byClient.get(client)
    if (queue === undefined) {
      queue = { client, effects: new Map() }
      this.byClient.set(client, queue)
    }
    queue.effects.set(token, effect)
    this.byToken.set(token, queue)
    return queue.effects.size === 1
  }

  /** Dequeues an Effect. If that Effect was running, returns the next Effect to start. */
  leave(token: number): { readonly token: number; readonly effect: unknown } | undefined {
    const queue = this.byToken.get(token)
    if (queue === undefined) return undefined
    const { client, effects } = queue
    const [first] = effects.keys()
    effects.delete(token)
    this.byToken.delete(token)
    if (effects.size === 0) this.byClient.delete(client)
    if (first !== token) return undefined
    for (const [next, effect] of effects) return { token: next, effect }
    return undefined
  }
}

interface EffectQueue {
  readonly client: string
  /** The Effects by token, in arrival order. Only the first is running. */
  readonly effects: Map<number, unknown>
}
