/**
 * Heterogeneous Paxos, for learners with different trust assumptions. {@link hetpaxos} replicates
 * any `StateMachine` from `quorate`, and {@link makeHetPaxosClient} calls it.
 *
 * A client needs only the `operation` and `result` schemas of the state machine. This entry point
 * imports no Node.js module, so a page can use the client with `quorate/platform-web`.
 *
 * @packageDocumentation
 */
export { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
export { makeClient as makeHetPaxosClient } from "./client.ts"
export { hetpaxos } from "./protocol.ts"
