/**
 * PBFT, which tolerates f Byzantine nodes among 3f + 1. {@link pbft} replicates any `StateMachine`
 * from `quorate`, and `StateMachine.client` calls it.
 *
 * A client needs only {@link Pbft} and the generated Protobuf service.
 *
 * @packageDocumentation
 */
export { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
export { pbft } from "./protocol.ts"
