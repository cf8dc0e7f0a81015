/**
 * The log entries of a replicated service, which its state machine applies.
 *
 * An entry records a command's effect on the state as patches. Its times are in cluster time, which
 * never goes backward.
 */
import type { Failure } from "./errors.ts"

/** A location, as a sequence of object keys, table keys and array indexes. */
export type Path = ReadonlyArray<string | number>

export type Patch =
  /** Sets the value at the path. */
  | { readonly set: Path; readonly value: unknown }
  /** Deletes the key at the path. */
  | { readonly delete: Path }
  /** In the array at the path, replaces `count` items starting at `from` with `added`. */
  | {
      readonly splice: Path
      readonly from: number
      readonly count: number
      readonly added: ReadonlyArray<unknown>
    }

/** An interval in which no command executes, so that a migration can run. See upgrade.ts. */
export interface Pause {
  /** The version to which the state is being migrated. */
  readonly version: number
  /** The cluster time at which commands resume, unless the migration has ended by then. */
  readonly untilMs: number
}

/** A log entry: an executed command, the start of a term or of a pause, or a patch fragment. */
export interface Entry {
  /** The entry's unique ID. */
  readonly id: string
  /** The ID of the entry that produced the state on which the command ran. */
  readonly parent: string
  /** The cluster time at which the command ran. */
  readonly timeMs: number
  /** The call ID. If several entries have the same call ID, only the first is applied. */
  readonly call: string
  /** The cluster time until which the call's idempotency key is kept, if the call has a key. */
  readonly keyExpiresMs?: number
  /** Absent if the patches are too large for one entry, and the preceding entries carry them. */
  readonly patches?: ReadonlyArray<Patch>
  /** The size of the state after these changes. If it is absent, the size is unchanged. */
  readonly stateBytes?: number
  /** One fragment of the encoded patches of a later entry. */
  readonly part?: { readonly index: number; readonly bytes: Uint8Array }
  /** The command's name. It is absent from entries that the change feed omits. */
  readonly name?: string
  readonly result: unknown
  /** The command's error, in which case the entry has no changes and no result. */
  readonly failure?: Failure
  /** Marks the first entry of a term, and specifies the state's version from this entry on. */
  readonly termVersion?: number
  /** With `termVersion`, a checksum of the shape that the state was found to have. */
  readonly shapeDigest?: number
  /** Ends the current term and pauses commands. Such an entry can follow any parent. */
  readonly pause?: Pause
}
