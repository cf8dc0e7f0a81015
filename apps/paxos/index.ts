/**
 * Multi-Paxos, which tolerates f crashes among 2f + 1 nodes. {@link paxos} replicates any
 * `StateMachine` from `quorate`, and `StateMachine.client` calls it.
 *
 * A client needs only {@link Paxos} and the generated Protobuf service.
 *
 * @packageDocumentation
 */
export { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
export { paxos } from "./protocol.ts"
