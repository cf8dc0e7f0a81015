/**
 * The clients of the three protocols in `quorate/consensus`, without the code of their nodes. This
 * entry point imports no Node.js module, so a page can use it with `quorate/platform-web`.
 *
 * A client needs only the `operation` and `result` schemas of the state machine.
 *
 * @packageDocumentation
 */
export { HetPaxos } from "../gen/hetpaxos/v1/hetpaxos_quorate.ts"
export { Paxos } from "../gen/paxos/v1/paxos_quorate.ts"
export { Pbft } from "../gen/pbft/v1/pbft_quorate.ts"
export { makeClient as makeHetPaxosClient } from "./hetpaxos/client.ts"
export { makeClient as makePaxosClient } from "./paxos/client.ts"
export { makeClient as makePbftClient } from "./pbft/client.ts"
