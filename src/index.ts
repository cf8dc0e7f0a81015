/**
 * The core of Quorate: everything you need to write an all-to-all multiparty protocol and to call
 * it.
 *
 * You declare a service's calls and *phases* (the messages that nodes exchange) in a `.proto` file,
 * and `protoc-gen-quorate` generates a service class. You then write one handler per method. A
 * phase's handler is usually a *quorum function*, which runs once enough nodes have voted and
 * returns *directives* such as `forward` and `reply`.
 *
 * - To write a protocol, see {@link Protocol}, {@link Directive} and the handler contexts in
 *   {@link Service}.
 * - To call a service, see the reply policies in {@link Quorum}, and {@link CallError}.
 * - To describe the nodes and their fault model, see {@link Group} and {@link QuorumSystem}.
 * - To replicate an application, see {@link StateMachine} and {@link Table}.
 *
 * Run nodes with `quorate/runtime` and `quorate/platform-node`, and test them with
 * `quorate/testing`.
 *
 * @packageDocumentation
 */
export type { Code } from "./base/errorCode.ts"
export type { NodeId } from "./base/NodeId.ts"
export { sha256Parts as sha256 } from "./base/sha256.ts"
export { VERSION } from "./base/version.ts"
export type { MemberOutcome, PeerStatus } from "./client/callTypes.ts"
export { CallError } from "./client/effect/CallError.ts"
/**
 * Removes nodes from configurations. A *configuration* is an array of node IDs, as accepted by the
 * `to` option of a call.
 *
 * The functions do not modify their arguments. They return a new array without duplicates, in the
 * order of the first argument. The result may be empty, but a call to an empty configuration fails
 * with `invalid_argument`.
 */
export * as Configuration from "./client/effect/Configuration.ts"
/**
 * Policies for quorum calls and multiparty calls. A *policy* is a client-side quorum function: it
 * decides when a call has enough replies, and combines them into the call's result. Pass a policy
 * in a call's options, as in `kv.read(request, { policy })`. If the policy can no longer be
 * satisfied, the call fails with `CallError`.
 *
 * {@link Quorum.collect} and {@link Quorum.race} apply the same policies to any Effects.
 */
export * as Quorum from "./client/effect/Quorum.ts"
export { Group, type GroupConfig, GroupConfigError } from "./group/Group.ts"
export type {
  CallerIdentity,
  CallIdentity,
  IncomingCall
} from "./protocol/context.ts"
export { HandlerError } from "./protocol/HandlerError.ts"
/**
 * Decodes and verifies signed messages, quorum certificates and evidence of equivocation.
 *
 * {@link Proof.read}, {@link Proof.agreed} and {@link Proof.readRequest} are for handlers. They
 * accept only {@link Proof.Verified | verified} proofs, which come from the handler's context or
 * from {@link Proof.verify}. Outside a handler, use {@link Proof.verifyCertificate} and
 * {@link Proof.verifyEvidence}.
 */
export * as Proof from "./protocol/Proof.ts"
export type { Protocol } from "./protocol/protocol.ts"
/** Per-client FIFO ordering for handlers that return Effects, which otherwise run concurrently. */
export * as Sequential from "./protocol/Sequential.ts"
/**
 * Replicated services. {@link StateMachine.make} takes one function for each method of a Protobuf
 * service, and Multi-Paxos, PBFT or Heterogeneous Paxos executes the same calls in the same order
 * on every replica. Call it with {@link StateMachine.client}, or serve it to standard clients with
 * {@link StateMachine.routes}.
 *
 * @source Schneider, Implementing Fault-Tolerant Services Using the State Machine Approach, 1990
 */
export * as StateMachine from "./protocol/StateMachine.ts"
export type { ReadOnly } from "./protocol/stateful.ts"
export type { MethodError } from "./protocol/stateMachine/encoding.ts"
export { subprotocol } from "./protocol/subprotocol.ts"
export type { Subprotocol } from "./protocol/subprotocolTypes.ts"
/**
 * Ballot numbers that are partitioned among the members, so that no two members use the same
 * ballot. A member's *rank* is its zero-based position in the sorted list of node IDs. In a group
 * of n members, the member with rank r owns the ballots n + r, 2n + r, 3n + r and so on.
 *
 * @source Lamport, Paxos Made Simple, 2001, section 2.2
 */
export * as Ballot from "./quorum/Ballot.ts"
export type { Correctable } from "./quorum/correctable.ts"
export type { FaultModel } from "./quorum/FaultModel.ts"
export { findDisjointQuorums } from "./quorum/intersection.ts"
export type { QuorumSystem } from "./quorum/QuorumSystem.ts"
export type { QuorumRule } from "./quorum/quorumRule.ts"
export type { VoteValue } from "./quorum/tally.ts"
export type { Vote } from "./quorum/Vote.ts"
/**
 * Client and server interceptors: middleware that wraps calls.
 *
 * An interceptor receives a call and a `next` function that continues it. The interceptor can
 * modify the call or its result, reject the call, retry it, or respond without calling `next`.
 * Install client interceptors with {@link Interceptor.layer} or {@link Interceptor.around}, and
 * server interceptors with {@link Interceptor.protocol}. Phase messages are not intercepted.
 */
export * as Interceptor from "./runtime/Interceptor.ts"
/**
 * The types behind generated service classes, and the types of their handlers and clients.
 *
 * `protoc-gen-quorate` generates one {@link Service.Class} for each Protobuf service. Use the
 * class's `protocol` function to implement the service on nodes, and its `layer` to obtain a
 * client. Handler types are inferred, so you need this module mainly to annotate handlers that are
 * defined separately: see {@link Service.HandlerOf} and {@link Service.HookOf}.
 */
export * as Service from "./runtime/Service.ts"
/**
 * Event logging, metrics and trace sampling for nodes and clients. All telemetry is disabled until
 * you provide a layer from this module, from `quorate/platform-node` or from a trace exporter.
 */
export * as Telemetry from "./runtime/telemetry/Telemetry.ts"
export { Transport } from "./runtime/transport/Transport.ts"
export type { CallId, Directive, Step } from "./server/engine/types/directive.ts"
export type { GroupProblem } from "./server/engine/types/protocol.ts"
export { ProtocolDefinitionError } from "./server/engine/types/protocol.ts"
export { Table } from "./state/Table.ts"
export type { CallResponse, ErrorDetail } from "./wire/status.ts"
