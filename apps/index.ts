/**
 * The entry point `quorate/consensus`: three protocols that replicate any application, each with
 * its typed client. They differ in whom the nodes must trust. `Batches` and `Replication` are the
 * building blocks for writing another such protocol.
 */
export * as Batches from "../src/runtime/protocol/Batches.ts"
export * as Replication from "../src/runtime/protocol/Replication.ts"
export { makeClient as makeHetPaxosClient } from "./hetpaxos/client.ts"
export { HetPaxos, hetpaxos } from "./hetpaxos/protocol.ts"
export { makeClient as makePaxosClient } from "./paxos/client.ts"
export { Paxos, paxos } from "./paxos/protocol.ts"
export { backup as pbftBackup } from "./pbft/backup.ts"
export { makeClient as makePbftClient } from "./pbft/client.ts"
export { Pbft, pbft } from "./pbft/protocol.ts"
