/**
 * The entry point `quorate/replicated`: the state of your own service, on several machines. Whoever
 * uses it needs to know neither Effect nor a protocol.
 */
export { type Acquired, acquire } from "./acquire.ts"
export { type CheckedCommand, command, type Schema } from "./command.ts"
export { OutcomeUnknown, Refused } from "./errors.ts"
export type { CallOptions } from "./replica.ts"
export {
  type Connected,
  type ConnectOptions,
  type Definition,
  type Node,
  type Replicated,
  replicated,
  type StartOptions
} from "./replicated.ts"
export { type Sorted, type SortKey, type SortRange, sortedBy } from "./state/secondaryIndex.ts"
