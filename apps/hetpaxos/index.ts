/**
 * Heterogeneous Paxos, for learners with different trust assumptions. {@link hetpaxos} replicates
 * any `StateMachine` from `quorate`, and `StateMachine.client` calls it.
 *
 * A client needs only {@link HetPaxos} and the generated Protobuf service. This entry point imports
 * no Node.js module, so a page can use it with `quorate/platform-web`.
 *
 * @packageDocumentation
 */
export { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
export { hetpaxos } from "./protocol.ts"
