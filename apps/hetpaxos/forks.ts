/**
 * Bounds the number of conflicting messages that a node stores. The paper has no bound.
 *
 * A node needs the entire causal past of every correct node's messages, including other versions of
 * the messages of an acceptor that has equivocated. If it stored any referenced version, two
 * Byzantine acceptors could make it store any number of them: a *fork bomb*.
 *
 * A node therefore stores only an author's first message for each phase and round. If it needs a
 * second, it *accuses* the author by broadcasting both. Every node then reliably broadcasts a
 * *claim*, which lists the messages that it has stored from that author in that slot. From then on,
 * it stores such a message only if a delivered claim lists it.
 *
 * Invariants:
 * - A node stores at most n + 1 versions of a message.
 * - If a correct node has stored a message, every correct node eventually accepts it.
 *
 * @source Gągol et al., Aleph, AFT 2019, appendix H, where accusations and claims form *alerts*
 */
import { type Directive, Proof, type QuorumSystem, type ReadOnly } from "quorate"
import { getMethodId } from "#internal/runtime"
import { type Claim, HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { WINDOW } from "./checkpoints.ts"
import { ACCEPTORS_MAX, hasBit } from "./learnerGraph.ts"
import {
  type Context,
  getSignedMessages,
  type On,
  ROUNDS,
  type State,
  toClaimKey
} from "./state.ts"

type Signed = Proof.Verified<Proof.SignedMessage>

/** The number of a slot's rounds that one claim covers, which keeps claims small. */
const PAGE_ROUNDS = 16

/** Each slot has one instance per acceptor, and each instance has one round per page and claimer. */
export const FORKS_LANE = {
  window: WINDOW * ACCEPTORS_MAX,
  rounds: (ROUNDS / PAGE_ROUNDS) * ACCEPTORS_MAX,
  manualWatermark: true,
  grows: "rounds"
} as const

/** The IDs of the signed phases, in the order in which a claim lists their messages. */
const PHASES = ["Propose", "PromiseOrVote"].map((name) =>
  getMethodId(`${HetPaxos.descriptor.typeName}/${name}`)
)
/** The `max_bytes` of `Propose` in hetpaxos.proto. */
const PROPOSAL_BYTES_MAX = 131_072
/** The space that an accusation needs in addition to the body of its evidence. */
const EVIDENCE_OVERHEAD_BYTES = 400

/** Returns the size limit for a signed message, which must fit in an accusation. */
export const getSignedBytesMax = (bodyBytesMax: number): number =>
  Math.min(PROPOSAL_BYTES_MAX, bodyBytesMax - EVIDENCE_OVERHEAD_BYTES)

const fitsAccusation = ({ bodyBytesMax }: Pick<Context, "bodyBytesMax">, { body }: Signed) =>
  body.length <= getSignedBytesMax(bodyBytesMax)

const isAccused = ({ disputes }: ReadOnly<State>, slot: number, rank: number): boolean =>
  hasBit(disputes.get(slot)?.accused ?? 0, rank)

const isConflict = (a: Signed, b: Signed): boolean =>
  a.author === b.author &&
  a.method === b.method &&
  a.round === b.round &&
  Buffer.compare(a.body, b.body) !== 0

/** Returns where a claim lists the message. */
const locate = ({ method, round }: Signed) => ({
  page: Math.floor(round / PAGE_ROUNDS),
  offset: PHASES.length * (round % PAGE_ROUNDS) + PHASES.indexOf(method)
})

type AccuserContext = Pick<Context, "state" | "self" | "system" | "persist"> & {
  readonly forward: Pick<Context["forward"], "accuse" | "echo">
}

/** Broadcasts the accusation and this node's claims. */
const startDispute = (
  { state, self, system, persist, forward }: AccuserContext,
  first: Signed,
  second: Signed
): Array<Directive> => {
  const [slot, accused] = [first.index, system.rank(first.author)]
  const pages = new Map<number, Array<Uint8Array>>()
  for (const signed of getSignedMessages(state, slot)?.values() ?? []) {
    if (system.rank(signed.author) !== accused) continue
    const { page, offset } = locate(signed)
    if (!pages.has(page)) pages.set(page, [])
    pages.get(page)![offset] = Proof.digestOf(signed)
  }
  const claims = [...pages].map(([page, sparse]) => {
    const digests = Array.from(sparse, (digest) => digest ?? new Uint8Array())
    return forward.echo({ slot, accused, claimer: system.rank(self), page, digests })
  })
  return [
    persist.accused({ slot, accused }),
    forward.accuse({ slot, accused, evidence: first }),
    forward.accuse({ slot, accused, evidence: second, isSecond: true }),
    ...claims
  ]
}

/** Returns the rules for a signed phase, which call `store` once the node may store the message. */
export const storeUnlessForked = <
  C extends AccuserContext & Pick<Context, "bodyBytesMax" | "wait"> & { readonly proof: Signed }
>(
  store: (context: C) => Directive | ReadonlyArray<Directive>
) => [
  (context: C) => {
    const { proof, state, self, system } = context
    if (proof.author === self) return store(context)
    if (isAccused(state, proof.index, system.rank(proof.author))) return []
    if (!fitsAccusation(context, proof)) return []
    const stored = [...(getSignedMessages(state, proof.index)?.values() ?? [])]
    const first = stored.find((it) => isConflict(it, proof))
    return first === undefined ? store(context) : startDispute(context, first, proof)
  },
  (context: C) => {
    const { proof, state, system, wait } = context
    const [slot, accused] = [proof.index, system.rank(proof.author)]
    if (!isAccused(state, slot, accused)) return []
    const { page, offset } = locate(proof)
    const key = toClaimKey(accused, page, offset, Proof.digestOf(proof))
    return state.disputes.get(slot)!.claimed.has(key) ? store(context) : wait
  }
]

const toIndex = ({ slot, accused }: { slot: number; accused: number }): number =>
  (slot - 1) * ACCEPTORS_MAX + accused + 1
const forks = { lane: "forks", index: toIndex } as const

/** A node passes on an accusation, because a Byzantine accuser may have sent it to no one else. */
export const accuse: On<"accuse"> = {
  ...forks,
  round: (m) => Number(m.isSecond),
  isValid: ({ message: { slot, accused, evidence }, system }) =>
    evidence?.index === slot &&
    system.rank(evidence.author) === accused &&
    PHASES.includes(evidence.method) &&
    Buffer.from(evidence.lane).toString() === "slots",
  each: (context) => {
    const { message, author, round, state, lanes, seen } = context
    // A stable checkpoint discards its disputes at once, and `followSlots` runs only afterward.
    if (message.slot < lanes.slots.lowWatermark) return []
    if (isAccused(state, message.slot, message.accused)) return []
    const other = seen("accuse", 1 - round).all.find(({ from }) => from === author)?.message
    if (other === undefined) return []
    const [first, second] = [other.evidence!, message.evidence!]
    const fits = [first, second].every((it) => fitsAccusation(context, it))
    return fits && isConflict(first, second) ? startDispute(context, first, second) : []
  }
}

/** Each claim has its own reliable broadcast. */
const claims = {
  ...forks,
  round: (m: Claim) => m.page * ACCEPTORS_MAX + m.claimer,
  isValid: ({ message, system }: { message: Claim; system: QuorumSystem }) =>
    Math.max(message.accused, message.claimer) < system.size &&
    message.digests.length <= PHASES.length * PAGE_ROUNDS
} as const

export const echo: On<"echo"> = {
  ...claims,
  each: ({ message, author, state, system, forward, wait }) => {
    if (system.rank(author) !== message.claimer) return []
    return isAccused(state, message.slot, message.accused) ? forward.echo(message) : wait
  },
  agreed: ({ votes, forward }) => forward.ready(votes.value)
}

export const ready: On<"ready"> = {
  ...claims,
  agreed: {
    oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
    quorum: ({ votes, persist }) => persist.claimed(votes.value)
  }
}

/** Keeps the window of the `forks` lane at the same slots as that of the `slots` lane. */
export const followSlots = ({ lanes, setLowWatermark }: Context) => {
  const index = toIndex({ slot: lanes.slots.lowWatermark, accused: 0 })
  return lanes.forks.lowWatermark < index ? [setLowWatermark("forks", index)] : []
}
