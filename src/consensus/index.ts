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
/** Building blocks for consensus protocols: state machine hosting and validation. */
export * as Replication from "./Replication.ts"
