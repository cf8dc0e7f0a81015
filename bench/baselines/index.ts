/**
 * Our Byzantine consensus protocols, as systems to compare your own with in `quorate bench`.
 *
 * @packageDocumentation
 */
import type { System } from "quorate/bench"
import { honeyBadger, hotstuff, mysticeti, simplex } from "../workloads/byzantine.ts"
import { makePbft } from "../workloads/pbft.ts"

/**
 * Each system orders signed calls of `payloadBytes`, syncs its log and encrypts its links.
 * `honeyBadger` requires the package `mcl-wasm`.
 *
 * @example
 * ```ts
 * import { defineExperiment, type System } from "quorate/bench"
 * import { baselines } from "quorate/bench/baselines"
 *
 * declare const mine: System
 *
 * export default defineExperiment({ systems: { mine, ...baselines }, fault: ["none", "crash:f"] })
 * ```
 */
export const baselines: Readonly<
  Record<"pbft" | "hotstuff" | "simplex" | "mysticeti" | "honeyBadger", System>
> = { pbft: makePbft(), hotstuff, simplex, mysticeti, honeyBadger }
