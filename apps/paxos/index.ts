/**
 * Multi-Paxos, which tolerates f crashes among 2f + 1 nodes. {@link paxos} replicates any
 * `StateMachine` from `quorate`, and {@link makePaxosClient} calls it.
 *
 * A client needs only the `operation` and `result` schemas of the state machine. This entry point
 * imports no Node.js module, so a page can use the client with `quorate/platform-web`.
 *
 * @packageDocumentation
 */
export { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
export { makeClient as makePaxosClient } from "./client.ts"
export { paxos } from "./protocol.ts"
