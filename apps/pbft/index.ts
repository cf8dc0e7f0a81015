/**
 * PBFT, which tolerates f Byzantine nodes among 3f + 1. {@link pbft} replicates any `StateMachine`
 * from `quorate`, and {@link makePbftClient} calls it. For backups, see `quorate/pbft/backup`.
 *
 * A client needs only the `operation` and `result` schemas of the state machine. This entry point
 * imports no Node.js module, so a page can use the client with `quorate/platform-web`.
 *
 * @packageDocumentation
 */
export { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
export { makeClient as makePbftClient } from "./client.ts"
export { pbft } from "./protocol.ts"
