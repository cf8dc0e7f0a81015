/**
 * Keeps a node's first phase Effect of each epoch from running, across restarts. The operator
 * releases them only after its last change, so a run fails if a change waits for an Effect.
 */
import * as Effect from "effect/Effect"
import type { CallRef } from "../../../server/engine/types/reply.ts"
import { type CallKey, toCallKey } from "../../invariants/callKey.ts"

const POLL_MS = 500

export class StuckEffects {
  isReleased = false
  /** The stuck call of each epoch. */
  private readonly calls = new Map<number, CallKey>()

  /** Returns what an attempt at the call's Effect must wait for, if anything. */
  getDelay(epoch: number, { session, index }: CallRef): Effect.Effect<unknown> | undefined {
    const key = toCallKey(session, index)
    if (!this.calls.has(epoch)) this.calls.set(epoch, key)
    if (this.isReleased || this.calls.get(epoch) !== key) return undefined
    return Effect.repeat(Effect.sleep(POLL_MS), { until: () => this.isReleased })
  }
}
