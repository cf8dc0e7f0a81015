/**
 * Building blocks for a consensus protocol that replicates any `StateMachine` from `quorate`.
 * `quorate/paxos`, `quorate/pbft` and `quorate/hetpaxos` are written with them.
 *
 * @packageDocumentation
 */

/**
 * Building blocks for Byzantine consensus protocols: batches of signed requests, cluster time and
 * checkpoints.
 */
export * as Batches from "./Batches.ts"
/** Building blocks for crash-tolerant consensus protocols: batches of unsigned commands. */
export * as Commands from "./Commands.ts"
/**
 * Building blocks for any consensus protocol: state machine hosting, validation, pipelining,
 * divergence checks and rolling upgrades.
 */
export * as Replication from "./Replication.ts"
