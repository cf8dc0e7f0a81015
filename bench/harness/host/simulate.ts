/** Measures one point in virtual time. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import { type MeasureOptions, measure } from "../../../src/testing/measure.ts"
import { type Point, type ProtocolSystem, resolveAt } from "../experiment.ts"
import type { FaultPlan } from "../faults.ts"

export type SimulatedSettings = Required<
  Pick<MeasureOptions, "seconds" | "warmupSeconds" | "costUs">
> & {
  readonly sites?: MeasureOptions["sites"] | undefined
}

export const simulate = (
  { protocol, call, setup, layer, attack, group = {} }: ProtocolSystem,
  point: Point,
  settings: SimulatedSettings,
  fault: FaultPlan
) =>
  Effect.gen(function* () {
    const { nodes, inflight, ratePerSec, clients, site } = point
    const { faults: model, f, quorums } = group
    const repeated = resolveAt(call, point)
    let hasSucceeded = false
    let firstCause: Cause.Cause<unknown> | undefined
    const operation = Effect.onExit(
      setup ? Effect.andThen(yield* Effect.cached(setup), repeated) : repeated,
      (exit) =>
        Effect.sync(() => {
          if (Exit.isSuccess(exit)) hasSucceeded = true
          else firstCause ??= exit.cause
        })
    )
    const faults = fault.nodes.map((node) => ({
      node,
      afterSeconds: fault.isFromStart ? -settings.warmupSeconds : 0,
      isSilent: fault.kind === "pause",
      attack: fault.kind === "byzantine" ? attack : undefined
    }))
    const options = { ...settings, nodes, site, model, f, quorums, faults }
    const measured = yield* measure(resolveAt(protocol, point), operation, {
      ...options,
      inflight,
      ratePerSec,
      clients,
      awaitsFirstCall: true
    } as MeasureOptions)
    if (firstCause === undefined) return measured
    console.error(Cause.pretty(firstCause))
    return hasSucceeded ? measured : yield* Effect.failCause(firstCause)
  }).pipe(Effect.provide((layer ?? Layer.empty) as Layer.Layer<any>), Effect.runPromise)
