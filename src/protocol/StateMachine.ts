/** Replicates an ordinary Protobuf service with Multi-Paxos, PBFT or Heterogeneous Paxos. */
export type { Recovery } from "../server/engine/types/walRecord.ts"
export {
  type CallOptions,
  type Client,
  type Consensus,
  client,
  routes
} from "./stateMachine/client.ts"
export type {
  Caller,
  Definition,
  Immutable,
  Writable,
  WriteContext
} from "./stateMachine/definition.ts"
export { decodeResult, encodeCall } from "./stateMachine/encoding.ts"
export { make, type StateMachine } from "./stateMachine/make.ts"
