/** The state of a node, beside its votes. */
import { createHash } from "node:crypto"
import { create, toBinary } from "@bufbuild/protobuf"
import { base64Encode } from "@bufbuild/protobuf/wire"
import type { Application, NodeId, ReadOnly, Service, System } from "quorate"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import type { Certificate } from "quorate/gen/quorate/v1/proof_pb.js"
import {
  type Awaited,
  type Batch,
  BatchSchema,
  type Choice,
  type Pbft,
  type Proposal,
  type Proposed,
  type RecordSchema,
  type Time,
  type View
} from "../../gen/pbft/v1/pbft_quorate.ts"
import { initialPace, type Pace, paceExpected } from "./pace.ts"

export interface State {
  /** The node takes part in no lower view. */
  view: number
  /** The view has begun here. */
  active: boolean
  /** The batches with which the view begins, for the slots after `begins.above`. */
  begins: Pick<View, "above" | "digests">
  /** The slot that the primary proposes next. */
  next: number
  /** The last proposal of the primary. */
  proposed: Omit<Proposed, "$typeName">
  /** By slot and digest. */
  readonly batches: Map<string, { readonly slot: number; readonly batch: Batch }>
  /** The batch that the node must propose, and lacks. */
  wanted: string
  /** By slot: the prepares of a quorum, from the highest view. This node has prepared the batch. */
  readonly prepared: Map<number, Certificate>
  stable: Certificate | undefined
  /** The last checkpoint that a correct node has, and this one lacks. */
  offered: Certificate | undefined
  /** The number of this node's last message to a primary. */
  relayed: number
  /** A quorum takes part in no view below this one. */
  gathered: number
  awaited: Omit<Awaited, "$typeName">
  pace: Pace
  /** The group's time: see the end of ordering.ts. */
  time: Omit<Time, "$typeName"> | undefined
  /** How often the time of a primary is doubled: once for each view, until one serves in time. */
  patience: number
  /** Looks in a row at which the primary had served all that it owed. A patient one counts more. */
  served: number
}

/** The declarations of the protocol, for the types of its handlers. */
interface Declared {
  readonly state: State
  readonly record: typeof RecordSchema
  readonly lanes: "slots" | "checkpoints" | "views" | "relays"
  readonly timers: "look"
  readonly command: typeof CommandSchema
  readonly query: Application.Query
}
/** The handler of a method. */
export type On<Method extends keyof Service.MethodsOf<Pbft>> = Service.HandlerOf<
  Pbft,
  Declared,
  Method
>
/** A hook or a timer. */
export type When<Event = unknown> = Service.HookOf<Pbft, Declared, Event>

/** A larger group would have very few slots between its water marks: see `windowOf`. */
export const MEMBERS_MAX = 31

/** @throws Error in a group that is too large */
export const stateOf = ({ system: { size } }: { readonly system: System }): State => {
  if (size <= MEMBERS_MAX) return initial()
  throw new Error(`the group has ${size} members; PBFT serves at most ${MEMBERS_MAX}`)
}

const NOTHING = { lastCall: 0, atMs: 0 }

export const initial = (): State => ({
  view: 0,
  active: true,
  begins: { above: 0, digests: [] },
  next: 1,
  proposed: NOTHING,
  batches: new Map(),
  wanted: "",
  prepared: new Map(),
  stable: undefined,
  offered: undefined,
  relayed: 0,
  gathered: 0,
  patience: 0,
  served: 0,
  awaited: { looks: 0, applied: 0, lastCall: 0 },
  pace: initialPace,
  time: undefined
})

/** Each function applies one record. The others replace the field of their name. */
export const evolve: Service.EvolveOf<State, typeof RecordSchema> = {
  accepted: (state, { proposal, digest }) => {
    const { view, slot } = proposal!
    keep(state, proposal!, digest)
    if (view === state.view) state.next = slot + 1
  },
  // A primary still has to propose what another node gave it.
  given: (state, { proposal, digest }) => keep(state, proposal!, digest),
  prepared: ({ prepared }, certificate) => void prepared.set(certificate.index, certificate),
  stable: (state, certificate) => {
    state.stable = certificate
    forget(state, certificate.round)
  },
  leftFor: (state, view) => {
    goTo(state, view)
    state.active = false
    state.pace = paceExpected(state.pace)
  },
  begun: (state, { view, above, digests }) => {
    goTo(state, view)
    state.active = true
    state.begins = { above, digests }
    state.next = above + 1
    state.proposed = NOTHING
  },
  wanted: (state, choice) => void (state.wanted = keyOf(choice)),
  awaited: (state, awaited) => {
    const isServed = state.active && awaited.looks === 0 && awaited.applied > state.awaited.applied
    state.served = isServed ? state.served + 2 ** state.patience : 0
    if (state.served >= SERVED_MIN) {
      state.patience = Math.max(0, state.patience - 1)
      state.served = 0
    }
    state.awaited = awaited
    state.pace = awaited.pace ?? state.pace
  }
}

const keep = (state: State, { slot, batch }: Proposal, digest: Uint8Array): void => {
  const key = keyOf({ slot, digest })
  state.batches.set(key, { slot, batch: batch ?? NO_BATCH })
  if (state.wanted === key) state.wanted = ""
}

/**
 * A primary that serves for so many of the shortest looks has half the time from then on. With one
 * look, the nodes of a busy machine replaced one correct primary after the other.
 */
const SERVED_MIN = 8

/** A primary has at most 64 times as long as the first one. */
const PATIENCE_MAX = 6

const goTo = (state: State, view: number): void => {
  state.patience = Math.min(state.patience + view - state.view, PATIENCE_MAX)
  state.view = view
  // The new primary is not to blame for the time of the last one.
  state.awaited = { ...state.awaited, looks: 0, lastCall: 0 }
}

/** A stable checkpoint replaces all that came before it (4.3). */
const forget = ({ batches, prepared }: State, stable: number): void => {
  for (const [key, { slot }] of batches) if (slot <= stable) batches.delete(key)
  for (const slot of prepared.keys()) if (slot <= stable) prepared.delete(slot)
}

type Place = Pick<Choice, "slot" | "digest">
export const keyOf = ({ slot, digest }: Place): string => `${slot}/${base64Encode(digest)}`

/** The "null request": it fills a slot for which nothing was prepared (4.4). */
export const NO_BATCH = create(BatchSchema)

const digests = new WeakMap<
  Batch,
  { readonly digest: Uint8Array<ArrayBuffer>; readonly length: number }
>()
/** Returns the digest that stands for a batch in later messages, and the bytes of the batch. */
export const digested = (batch = NO_BATCH) => {
  const known = digests.get(batch)
  if (known !== undefined) return known
  const bytes = toBinary(BatchSchema, batch)
  const digest = new Uint8Array(createHash("sha256").update(bytes).digest())
  const made = { digest, length: bytes.length }
  digests.set(batch, made)
  return made
}
export const NO_DIGEST = digested().digest

/** Returns `undefined` if the node lacks the batch. */
export const batchOf = (state: ReadOnly<State>, place: Place): Batch | undefined => {
  const key = keyOf(place)
  const isEmpty = (): boolean => key === keyOf({ ...place, digest: NO_DIGEST })
  return state.batches.get(key)?.batch ?? (isEmpty() ? NO_BATCH : undefined)
}

export const primaryOf = (view: number, system: System): NodeId => system.member(view % system.size)

/** The view begins later: its messages wait until then. */
export const isEarly = (state: ReadOnly<State>, view: number): boolean =>
  view > state.view || (view === state.view && !state.active)
