/**
 * Makes some Effects take seconds, as a call to an overloaded database does. Stubs usually answer
 * within milliseconds, so an Effect would otherwise never outlive its call, its leader or its log.
 */

import * as Effect from "effect/Effect"
import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { FaultLog } from "./faultLog.ts"

interface SlowEffectsOptions {
  readonly nodes: ReadonlyArray<NodeId>
  readonly log: FaultLog
  /** Returns true until the faults end. */
  readonly isActive: () => boolean
}

/** Returns what a handler's Effect must wait for before it starts, if anything. */
export type DelayEffect = (node: NodeId, handler: string) => Effect.Effect<unknown> | undefined

/** The numbers of slow Effects, from which each run picks one. */
const COUNTS = [0, 0, 8, 32]
/** Workloads differ, so each fault picks from the first few or the first many Effects of a node. */
const ORDINALS_MAX = [4, 16, 64]
const STEP_MS = 50
const STEPS_MAX = 100

export const planSlowEffects = (options: SlowEffectsOptions, random: Prng): DelayEffect => {
  const { nodes, log, isActive } = options
  const planned = log.plan(
    Array.from({ length: random.pick(COUNTS) }, () => ({
      node: random.pick(nodes),
      ordinal: random.below(random.pick(ORDINALS_MAX)),
      steps: 1 + random.below(STEPS_MAX)
    }))
  )
  const counts = new Map<NodeId, number>()
  return (node, handler) => {
    const ordinal = counts.get(node) ?? 0
    counts.set(node, ordinal + 1)
    const fault = planned.find((it) => it.node === node && it.ordinal === ordinal)
    if (fault === undefined || !isActive()) return undefined
    mark("P20: an Effect was slow")
    const { position, steps } = fault
    const effect = `an Effect of ${handler} on node ${node}`
    log.add(position, "slowEffects", `${effect} was delayed by up to ${steps * STEP_MS} ms`)
    return Effect.repeat(Effect.sleep(STEP_MS), { times: steps - 1, while: isActive })
  }
}
