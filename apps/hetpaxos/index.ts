/**
 * Heterogeneous Paxos, for learners with different trust assumptions. {@link hetpaxos} replicates
 * any `StateMachine` from `quorate`, and `StateMachine.client` calls it.
 *
 * A client needs only {@link HetPaxos} and the generated Protobuf service.
 *
 * @packageDocumentation
 */
export { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
export { hetpaxos } from "./protocol.ts"
