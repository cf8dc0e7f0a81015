/**
 * State machine replication with three consensus protocols. Each protocol replicates any
 * `StateMachine` from `quorate`. Their typed clients are in `quorate/consensus/client`.
 *
 * - {@link paxos} runs Multi-Paxos, which tolerates f crashes among 2f + 1 nodes.
 * - {@link pbft} runs PBFT, which tolerates f Byzantine nodes among 3f + 1.
 * - {@link hetpaxos} runs Heterogeneous Paxos, for learners with different trust assumptions.
 *
 * {@link Replication} and {@link Batches} are building blocks for writing another such protocol.
 *
 * @packageDocumentation
 */

/**
 * Building blocks for Byzantine consensus protocols: batches of signed requests, cluster time and
 * checkpoints.
 */
export * as Batches from "../src/consensus/Batches.ts"
/** Building blocks for consensus protocols: state machine hosting and validation. */
export * as Replication from "../src/consensus/Replication.ts"
export { HetPaxos, hetpaxos } from "./hetpaxos/protocol.ts"
export { Paxos, paxos } from "./paxos/protocol.ts"
export { backup as pbftBackup } from "./pbft/backup/index.ts"
export { Pbft, pbft } from "./pbft/protocol.ts"
