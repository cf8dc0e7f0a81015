/** Leader rotation, timeouts, and the contents and timestamp of a block. */
import type { Directive, Proof, QuorumSystem, ReadOnly } from "quorate"
import { Batches } from "quorate/consensus"

export interface Options {
  /** How long a node with pending calls stays in a view before it nullifies it. Default: 1,000. */
  readonly timeoutMs?: number
  /** The maximum number of requests in a block. Default: 256. */
  readonly batchMax?: number
  /** The number of views between checkpoints, at most 128. Default: 16. */
  readonly checkpointInterval?: number
}

export const withDefaults = (options: Options): Required<Options> => {
  const { timeoutMs = 1_000, batchMax = 256, checkpointInterval = 16 } = options
  if (!Number.isInteger(checkpointInterval) || checkpointInterval < 1 || checkpointInterval > 128)
    throw new RangeError(`invalid checkpointInterval ${checkpointInterval}: expected 1 to 128`)
  return { timeoutMs, batchMax, checkpointInterval }
}

/** The number of views above the last stable checkpoint, unless all of them fail. */
export const WINDOW = 256
/** The timeout doubles after this many undecided views, up to 128 times its base. */
const BACKOFF_VIEWS = 8

export const getBackoff = ({ view, finalized }: { view: number; finalized: number }): number =>
  2 ** Math.min(7, Math.floor((view - finalized - 1) / BACKOFF_VIEWS))

export const getLeader = (view: number, system: QuorumSystem) => system.member(view % system.size)

export const toKey = (digest: Uint8Array): string => String.fromCharCode(...digest)

type ClusterTime = { timeMs: number; atMs: number }

interface Timed {
  readonly state: ReadOnly<{ finalized: number; time: ClusterTime | undefined }>
  readonly clock: { readonly nowMs: number }
}
interface Call {
  readonly proof: Proof.Verified<Proof.SignedRequest>
}

/**
 * Returns the pending calls that the block's ancestors do not contain yet, with a timestamp. The
 * batch may be empty, because finalizing it also finalizes the ancestors that contain the calls.
 */
export const makeBatch = (
  context: Timed & { calls: { after: (cursor: 0) => Iterable<Call> }; bodyBytesMax: number },
  ancestors: Iterable<Batches.Batch>,
  countMax: number
) => {
  const { state, calls, clock, bodyBytesMax } = context
  const room = { bytes: bodyBytesMax - Batches.REQUEST_OVERHEAD_BYTES, countMax }
  const { requests } = Batches.takeBatch(calls.after(0), room, ancestors)
  return { requests, timeMs: Batches.estimateTime(state.time, clock.nowMs) }
}

/**
 * Returns true if the block's timestamp is plausible. The nodes' estimates of the time may be too
 * far apart for any timestamp to pass. To preserve liveness, a node skips the check once every
 * leader has failed in turn. For the chain's first block, one failed leader is enough.
 */
export const isTimely = (
  block: Batches.Batch & { readonly view: number; readonly parent: number },
  { state, system, clock }: Timed & { readonly system: QuorumSystem }
): boolean => {
  const lastChecked = block.parent === 0 ? 1 : state.finalized + system.size
  return block.view > lastChecked || Batches.isWithinClockSkew(state.time, block, clock.nowMs)
}

/** Adopts a finalized block's timestamp if this node's estimate is missing or wrong. */
export const adoptTime = (
  block: Batches.Batch,
  { state, clock, persist }: Timed & { persist: { time: (time: ClusterTime) => Directive } }
) =>
  state.time !== undefined && Batches.isWithinClockSkew(state.time, block, clock.nowMs)
    ? []
    : [persist.time({ timeMs: block.timeMs, atMs: clock.nowMs })]
