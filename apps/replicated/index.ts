/**
 * The entry point `quorate/replicated`: the state of your own service, on several machines. Whoever
 * uses it needs to know neither Effect nor a protocol.
 */
export { acquire, type EffectReplica } from "./acquire.ts"
export { type CheckedCommand, command, type Schema } from "./command.ts"
export { OutcomeUnknownError, RejectedError } from "./errors.ts"
export type { CallOptions } from "./replica.ts"
export {
  type ConnectOptions,
  type Definition,
  type Replica,
  type ReplicatedService,
  replicated,
  type ServiceClient
} from "./replicated.ts"
export type { ByzantineStartOptions, CrashStartOptions, StartOptions } from "./startOptions.ts"
export { type Index, type IndexKey, type IndexRange, indexBy } from "./state/secondaryIndex.ts"
