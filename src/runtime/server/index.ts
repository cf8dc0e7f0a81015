/** The entry point `quorate/server`: the nodes of a group. */
export type { Connection, ConnectionEvents, Packet } from "../../base/ports.ts"
export { ReplicaError, StorageError } from "../group/errors.ts"
export type { HostServices, Listener } from "../transport/Transport.ts"
export { Member } from "./Member.ts"
export type { EpochInfo, Reconfigurator } from "./Reconfigurator.ts"
export * as Replica from "./Replica.ts"
export { SharedHost } from "./SharedHost.ts"
