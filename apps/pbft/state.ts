/** The durable and volatile state of a PBFT replica. The engine stores the votes separately. */
import { create } from "@bufbuild/protobuf"
import { base64Encode } from "@bufbuild/protobuf/wire"
import { type NodeId, Proof, type QuorumSystem, type ReadOnly, type Service } from "quorate"
import { Batches, type Replication } from "quorate/consensus"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import type { Certificate } from "quorate/gen/quorate/v1/proof_pb.js"
import {
  type Accepted,
  type Batch,
  BatchSchema,
  type Pbft,
  ProposalSchema,
  type RecordSchema,
  type View,
  type Vote
} from "../../gen/pbft/v1/pbft_quorate.ts"
import { INITIAL_THROUGHPUT, type Throughput } from "./throughputMonitor.ts"
import { startTimer, type ViewTimer } from "./viewTimer.ts"

export interface State extends Durable, Volatile {}

/** The state that a restart restores from the log. */
export interface Durable {
  /** The current view. The replica never votes in a lower view. */
  view: number
  /** Whether the replica has installed the view. It is false during a view change. */
  active: boolean
  /** The highest view that this replica has asked for in a `Suspect` message. */
  suspected: number
  /** The batch digests that `NewView` assigned to the slots after `viewStart.stableSlot`. */
  viewStart: Pick<View, "stableSlot" | "digests">
  /** The slot that the primary proposes next. */
  next: number
  /** The stored batches, keyed by {@link getBatchKey}. */
  readonly batches: Map<string, StoredBatch>
  /** This replica's prepared certificate from the highest view, for each slot. */
  readonly prepared: Map<number, Proof.Verified<Certificate>>
  /** The certificate of the latest stable checkpoint. */
  stable: Proof.Verified<Certificate> | undefined
  /** The size of the large batches since the last checkpoint, and the slot that last changed it. */
  counted: { readonly slot: number; readonly bytes: number }
  /** The number of this replica's last `Relay` message. */
  relayed: number
  /** The latest sample of cluster time; see ordering.ts. */
  time: { timeMs: number; atMs: number; view: number } | undefined
}

interface StoredBatch {
  readonly slot: number
  readonly bytes: Uint8Array
  /** The last view whose pre-prepare proposed the batch, or -1 if the batch was only fetched. */
  proposedIn: number
}

/** The state that a restart resets. */
export interface Volatile {
  /** The calls that this replica has proposed in the last view in which it was the primary. */
  proposed: {
    readonly view: number
    readonly pipeline: Parameters<typeof Replication.planBatch>[0]
  }
  /** The last slot that has committed, which may not have been applied yet. */
  lastCommitted: number
  /** The sample that this primary uses in one view, because its peers would reject its own. */
  adoptedTime: Durable["time"]
  /** The last call relayed to a primary that is suspected to be slow; see throughputMonitor.ts. */
  lastRelayedCall: Service.CallCursor
  /** See `unseenBytes` in viewTimer.ts. */
  unseenBytes: number
  /** See `committedBytes` in throughputMonitor.ts. */
  committedBytes: number
  /** The slot that the replica must reach before a postponed tick counts. */
  postponed: number | undefined
  timer: ViewTimer
  throughput: Throughput
}

/** The declarations of the protocol, for the types of its handlers. */
interface Declarations {
  readonly state: Durable
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "slots" | "suspicions" | "views" | "relays"
  readonly timers: "tick"
  readonly command: typeof CommandSchema
  readonly query: Replication.Query
}
/** The handler of a method. */
export type On<Method extends keyof Service.MethodsOf<Pbft>> = Service.HandlerOf<
  Pbft,
  Declarations,
  Method
>
/** A hook or a timer. */
export type When<Event = unknown> = Service.HookOf<Pbft, Declarations, Event>

/** A larger group would have too few slots between its water marks; see `getWindow`. */
export const MEMBERS_MAX = 31
/** A weighted quorum may need every member, and a quorum of the largest group has this size. */
const WEIGHTED_MEMBERS_MAX = 21

export const checkGroup = ({ size, isWeighted }: QuorumSystem) => {
  if (size <= (isWeighted ? WEIGHTED_MEMBERS_MAX : MEMBERS_MAX)) return undefined
  const limit = isWeighted ? `${WEIGHTED_MEMBERS_MAX} with weights` : MEMBERS_MAX
  return {
    reason: `the group has ${size} members, but PBFT supports at most ${limit}`,
    hint: "remove members from the group file"
  }
}

export const initialState = (): Durable => ({
  view: 0,
  active: true,
  suspected: 0,
  viewStart: { stableSlot: 0, digests: [] },
  next: 1,
  batches: new Map(),
  prepared: new Map(),
  stable: undefined,
  counted: { slot: 0, bytes: 0 },
  relayed: 0,
  time: undefined
})

export const initialVolatile = (): Volatile => ({
  proposed: { view: 0, pipeline: undefined },
  lastCommitted: 0,
  adoptedTime: undefined,
  lastRelayedCall: 0,
  unseenBytes: 0,
  committedBytes: 0,
  postponed: undefined,
  timer: startTimer(0, true),
  throughput: INITIAL_THROUGHPUT
})

/** Applies WAL records. A record that has no function here overwrites the field of that name. */
export const evolve: Service.EvolveOf<Durable, typeof RecordSchema> = {
  accepted: (state, accepted) => {
    const { view, slot } = accepted
    storeBatch(state, accepted).proposedIn = view
    // A pre-prepare whose batch had to be fetched is accepted after those of later slots.
    if (view === state.view) state.next = Math.max(state.next, slot + 1)
  },
  fetched: (state, fetched) => void storeBatch(state, fetched),
  prepared: ({ prepared }, certificate) => void prepared.set(certificate.index, certificate),
  stable: (state, certificate) => void (state.stable = certificate),
  discarded: (state, slot) => discardThrough(state, slot),
  viewChangeStarted: (state, view) => {
    state.view = view
    state.active = false
  },
  viewInstalled: (state, { view, stableSlot, digests }) => {
    state.view = view
    state.active = true
    state.viewStart = { stableSlot, digests }
    state.next = stableSlot + 1
  }
}

const storeBatch = ({ batches }: Durable, { slot, digest, batch }: Accepted): StoredBatch => {
  const key = getBatchKey({ slot, digest })
  // A pre-prepare that names a stored batch by digest does not contain the batch.
  const stored = batches.get(key) ?? { slot, bytes: batch, proposedIn: -1 }
  batches.set(key, stored)
  return stored
}

/** Discards the log through a stable checkpoint (section 4.3). */
const discardThrough = ({ batches, prepared }: Durable, stable: number): void => {
  for (const [key, { slot }] of batches) if (slot <= stable) batches.delete(key)
  for (const slot of prepared.keys()) if (slot <= stable) prepared.delete(slot)
}

type BatchId = Pick<Vote, "slot" | "digest">
export const getBatchKey = ({ slot, digest }: BatchId): string => `${slot}/${base64Encode(digest)}`

/** The null request, which fills a slot in which nothing was prepared (section 4.4). */
export const NULL_BATCH = Proof.assumeVerified(create(BatchSchema))

/** Returns a batch's encoding, and the digest that identifies the batch in later messages. */
export const packBatch = (batch: Batch = NULL_BATCH) => Batches.pack(BatchSchema, batch)
export const NULL_DIGEST = packBatch().digest

/** The decoded batches of the slots in flight, which every phase reads. */
const unpacked = new WeakMap<Uint8Array, Proof.Verified<Batch>>()

/** Returns the batch with this slot and digest, or `undefined` if the replica does not hold it. */
export const getBatch = (
  state: ReadOnly<State>,
  id: BatchId
): Proof.Verified<Batch> | undefined => {
  const bytes = state.batches.get(getBatchKey(id))?.bytes
  if (bytes === undefined)
    return Buffer.compare(id.digest, NULL_DIGEST) === 0 ? NULL_BATCH : undefined
  if (!unpacked.has(bytes))
    unpacked.set(bytes, Proof.assumeVerified(Batches.unpack(BatchSchema, bytes)))
  return unpacked.get(bytes)
}

/** Lets {@link getBatch} return a pre-prepare's batch instead of decoding the stored copy. */
export const cacheBatch = (
  state: ReadOnly<State>,
  slot: number,
  batch: Proof.Verified<Batch>
): void => {
  const bytes = state.batches.get(getBatchKey({ slot, digest: packBatch(batch).digest }))?.bytes
  if (bytes !== undefined) unpacked.set(bytes, batch)
}

/** Frees the decoded form of a committed batch. Its bytes remain until the next checkpoint. */
export const releaseBatch = (state: ReadOnly<State>, id: BatchId): void => {
  const bytes = state.batches.get(getBatchKey(id))?.bytes
  if (bytes !== undefined) unpacked.delete(bytes)
}

/** Finds a batch by its slot and digest, whichever view first proposed it. */
export const lookup = (wanted: { state: ReadOnly<State>; index: number; name: Uint8Array }) => {
  const { state, index: slot, name: digest } = wanted
  const batch = getBatch(state, { slot, digest })
  return batch && { content: create(ProposalSchema, { slot, batch }) }
}

export const getPrimary = (view: number, system: QuorumSystem): NodeId =>
  system.member(view % system.size)

/** Returns true if the replica has yet to install the view, whose messages must therefore wait. */
export const isFutureView = (state: ReadOnly<State>, view: number): boolean =>
  view > state.view || (view === state.view && !state.active)
