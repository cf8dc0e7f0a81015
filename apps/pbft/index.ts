/**
 * PBFT, which tolerates f Byzantine nodes among 3f + 1. {@link pbft} replicates any `StateMachine`
 * from `quorate`, and `StateMachine.client` calls it.
 *
 * A client needs only {@link Pbft} and the generated Protobuf service. This entry point imports
 * no Node.js module, so a page can use it with `quorate/platform-web`.
 *
 * @packageDocumentation
 */
export { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
export { pbft } from "./protocol.ts"
