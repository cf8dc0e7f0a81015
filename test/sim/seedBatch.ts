/** A batch of simulation runs, which is the unit of work for a worker, and its result. */
import type {
  FAULT_KINDS,
  NetworkKind,
  RecordedRun,
  Recovery,
  sumTrafficByKind
} from "../../src/testing/internal.ts"

/** A range of seeds and their options. It is plain data, so that it can be posted to a worker. */
export interface SeedBatch {
  /** May be `undefined` if `group` is set, which selects the protocol listed for that file. */
  readonly protocol: string | undefined
  /** A key of `GROUP_FILES`, or the path of a group file. */
  readonly group?: string | undefined
  /** Default: the number in the protocol's entry or in the group file. */
  readonly nodes: number | undefined
  /** The first seed. The batch consists of `count` consecutive seeds. */
  readonly first: number
  readonly count: number
  readonly faults: "none" | "all"
  /** Restricts `faults` to these kinds, without Byzantine nodes. */
  readonly only?: typeof FAULT_KINDS | undefined
  readonly network: NetworkKind
  /** The one-based positions of the planned faults to skip. */
  readonly drop: ReadonlySet<number>
  readonly shrink: boolean
  readonly trace: boolean
  /** Records the run's events. Use this only with a single seed. */
  readonly record: boolean
}

export interface BatchResult {
  /** The failure reports, each with the command that reproduces it. */
  readonly failures: ReadonlyArray<string>
  readonly answered: number
  readonly steps: number
  readonly virtualMs: number
  /** The leader failures that the bounded-recovery check measured. */
  readonly recoveries: ReadonlyArray<Recovery>
  /** The hash of each run, in order. */
  readonly hashes: ReadonlyArray<string>
  readonly traffic: ReturnType<typeof sumTrafficByKind>
  /** The recorded run, if `SeedBatch.record` was set. */
  readonly recorded: RecordedRun | undefined
}
