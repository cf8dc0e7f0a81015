/**
 * Runs protocols as the nodes of a group.
 *
 * {@link Replica.layer} starts a node for one or more protocols. It requires a `Group` (the cluster
 * configuration), a `Transport` and a {@link Member} (this node's ID, disk and keys). On Node.js,
 * `NodeGroup.layerMember` from `quorate/platform-node` provides all three.
 *
 * Use {@link Reconfigurator} to change the membership of a running group, and {@link SharedHost} to
 * serve several groups from one address.
 *
 * @packageDocumentation
 */
export { ReplicaError, StorageError } from "../group/errors.ts"
export { Member, type MemberStatus } from "./host/Member.ts"
export type { EpochInfo, Reconfigurator } from "./host/Reconfigurator.ts"
/** Runs a node of a group as an Effect layer. */
export * as Replica from "./host/Replica.ts"
export { SharedHost } from "./host/SharedHost.ts"
export { ThresholdCrypto } from "./host/ThresholdCrypto.ts"
