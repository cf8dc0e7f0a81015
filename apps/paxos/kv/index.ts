/**
 * The Effect client of `quorate-kv`, the linearizable key-value store.
 *
 * Build a command with {@link put}, {@link get}, {@link del} or {@link compareAndSet}, and run it
 * with {@link submit} or {@link read}. {@link watch} streams changes, and {@link withLock} runs a
 * job under a distributed lock. Provide {@link layer} to connect these Effects to a cluster.
 *
 * @packageDocumentation
 */

export {
  type Item,
  type Result as CommandResult,
  Result_Outcome as Outcome
} from "../../../gen/paxos/v1/store_pb.ts"
export {
  AccessDeniedError,
  CompactedError,
  read,
  readLeased,
  readPages,
  readStale,
  readText,
  submit,
  type WatchEvent,
  watch
} from "./client.ts"
export {
  type CommandInit,
  compareAndSet,
  del,
  get,
  type OperationInit,
  put,
  putWithTtl
} from "./commands.ts"
export { layer } from "./layer.ts"
export {
  ifOwned,
  KeyLostError,
  KeyWriteError,
  type OwnedKey,
  withLock
} from "./lock.ts"
