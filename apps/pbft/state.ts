/** The state of a node, beside its votes. */
import { createHash } from "node:crypto"
import { create, toBinary } from "@bufbuild/protobuf"
import { base64Encode } from "@bufbuild/protobuf/wire"
import type { NodeId, QuorumSystem, ReadOnly, Service } from "quorate"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import type { Certificate } from "quorate/gen/quorate/v1/proof_pb.js"
import type { Replication } from "#internal/runtime"
import {
  type Batch,
  BatchSchema,
  type ClockSample,
  type Pbft,
  type Proposal,
  type RecordSchema,
  type View,
  type Vote
} from "../../gen/pbft/v1/pbft_quorate.ts"
import { INITIAL_THROUGHPUT, type Throughput } from "./throughputMonitor.ts"
import { startTimer, type ViewTimer } from "./viewTimer.ts"

export interface State extends Durable, Volatile {}

/** The state that a restart restores from the log. */
export interface Durable {
  /** The node takes part in no lower view. */
  view: number
  /** The view has begun here. */
  active: boolean
  /** The highest view that this replica has asked for in a `Suspect` message. */
  suspected: number
  /** The batches with which the view begins, for the slots after `viewStart.stableSlot`. */
  viewStart: Pick<View, "stableSlot" | "digests">
  /** The slot that the primary proposes next. */
  next: number
  /** By slot and digest. */
  readonly batches: Map<string, { readonly slot: number; readonly batch: Batch }>
  /** By slot: the prepares of a quorum, from the highest view. This node has prepared the batch. */
  readonly prepared: Map<number, Certificate>
  stable: Certificate | undefined
  /** The number of this node's last message to a primary. */
  relayed: number
  /** The group's time: see the end of ordering.ts. */
  time: Omit<ClockSample, "$typeName"> | undefined
}

/** The state that a restart resets. */
export interface Volatile {
  /** The primary's last proposal: its view, its last call, and when it was sent. */
  proposed: { readonly view: number; readonly lastCall: number; readonly atMs: number }
  /** The key of the batch that the primary last requested from other replicas. */
  requestedBatch: string
  /** The last checkpoint that a correct node has, and this one lacks. */
  offered: (Service.SnapshotMetadata & { readonly from: ReadonlyArray<NodeId> }) | undefined
  /** The last slot that had been applied at the last tick. */
  lastApplied: number
  timer: ViewTimer
  throughput: Throughput
}

/** The declarations of the protocol, for the types of its handlers. */
interface Declarations {
  readonly state: Durable
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "slots" | "checkpoints" | "suspicions" | "views" | "relays"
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

/** A larger group would have very few slots between its water marks: see `getWindow`. */
export const MEMBERS_MAX = 31

export const checkGroup = ({ size }: QuorumSystem) =>
  size <= MEMBERS_MAX
    ? undefined
    : {
        reason: `the group has ${size} members, but PBFT supports at most ${MEMBERS_MAX}`,
        hint: "remove members from the group file"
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
  relayed: 0,
  time: undefined
})

export const NO_PROPOSAL = { view: 0, lastCall: 0, atMs: 0 }

export const initialVolatile = (): Volatile => ({
  proposed: NO_PROPOSAL,
  requestedBatch: "",
  offered: undefined,
  lastApplied: 0,
  timer: startTimer(0, true),
  throughput: INITIAL_THROUGHPUT
})

/** Each function applies one record. The others replace the field of their name. */
export const evolve: Service.EvolveOf<Durable, typeof RecordSchema> = {
  accepted: (state, { proposal, digest }) => {
    const { view, slot } = proposal!
    storeBatch(state, proposal!, digest)
    if (view === state.view) state.next = slot + 1
  },
  // A primary still has to propose what another node gave it.
  fetched: (state, { proposal, digest }) => storeBatch(state, proposal!, digest),
  prepared: ({ prepared }, certificate) => void prepared.set(certificate.index, certificate),
  stable: (state, certificate) => {
    state.stable = certificate
    discardThrough(state, certificate.round)
  },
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

const storeBatch = (state: Durable, { slot, batch }: Proposal, digest: Uint8Array): void => {
  state.batches.set(getBatchKey({ slot, digest }), { slot, batch: batch ?? NULL_BATCH })
}

/** A stable checkpoint replaces all that came before it (4.3). */
const discardThrough = ({ batches, prepared }: Durable, stable: number): void => {
  for (const [key, { slot }] of batches) if (slot <= stable) batches.delete(key)
  for (const slot of prepared.keys()) if (slot <= stable) prepared.delete(slot)
}

type BatchId = Pick<Vote, "slot" | "digest">
export const getBatchKey = ({ slot, digest }: BatchId): string => `${slot}/${base64Encode(digest)}`

/** The "null request": it fills a slot for which nothing was prepared (4.4). */
export const NULL_BATCH = create(BatchSchema)

const digestCache = new WeakMap<
  Batch,
  { readonly digest: Uint8Array<ArrayBuffer>; readonly length: number }
>()
/** Returns the digest that stands for a batch in later messages, and the bytes of the batch. */
export const digestBatch = (batch = NULL_BATCH) => {
  const known = digestCache.get(batch)
  if (known !== undefined) return known
  const bytes = toBinary(BatchSchema, batch)
  const digest = new Uint8Array(createHash("sha256").update(bytes).digest())
  const made = { digest, length: bytes.length }
  digestCache.set(batch, made)
  return made
}
export const NULL_DIGEST = digestBatch().digest

/** Returns `undefined` if the node lacks the batch. */
export const getBatch = (state: ReadOnly<State>, place: BatchId): Batch | undefined => {
  const key = getBatchKey(place)
  const isEmpty = (): boolean => key === getBatchKey({ ...place, digest: NULL_DIGEST })
  return state.batches.get(key)?.batch ?? (isEmpty() ? NULL_BATCH : undefined)
}

export const getPrimary = (view: number, system: QuorumSystem): NodeId =>
  system.member(view % system.size)

/** The view begins later: its messages wait until then. */
export const isFutureView = (state: ReadOnly<State>, view: number): boolean =>
  view > state.view || (view === state.view && !state.active)
