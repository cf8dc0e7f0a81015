/**
 * Replicates the state of a Node.js service across several machines, for high availability. This
 * entry point uses promises, and requires no knowledge of Effect or of consensus protocols.
 *
 * Define the state and its commands with {@link replicated}, then call `start` on each machine. The
 * replicas run Multi-Paxos, and tolerate the crash of a minority.
 *
 * {@link command} adds input validation, {@link indexBy} adds secondary indexes, and
 * {@link acquire} adapts a service to Effect.
 *
 * The package `quorate-replicated` has the same exports except for `acquire`, and no dependencies.
 *
 * @packageDocumentation
 */

export { acquire, type EffectReplica } from "./acquire.ts"
export * from "./index.ts"
