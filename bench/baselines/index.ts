/**
 * Our consensus protocols, as systems to compare your own with in `quorate bench`.
 *
 * @packageDocumentation
 */
import type { System } from "quorate/bench"
import { consensus } from "../workloads/consensus.ts"

/**
 * Each system orders calls of `payloadBytes`, syncs its log, encrypts its links, and uses the
 * experiment's `batchMax`, `deadlineMs` and `timeoutMs`. `paxos` and `raft` tolerate crashes. The
 * others tolerate Byzantine faults, and their clients sign each call. `honeyBadger` has no timeout,
 * and requires the package `mcl-wasm`.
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
  Record<"pbft" | "hotstuff" | "simplex" | "mysticeti" | "honeyBadger" | "paxos" | "raft", System>
> = consensus
