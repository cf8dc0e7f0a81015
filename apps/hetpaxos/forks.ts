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
 * - A node stores at most n + 2 versions of a message: its first, one per claim, and one withheld.
 * - If a correct node has stored a message, every correct node eventually accepts it.
 *
 * @source Gągol et al., Aleph, AFT 2019, appendix H, where accusations and claims form *alerts*
 */
import { type Directive, Proof, type QuorumSystem, type ReadOnly, type Step } from "quorate"
import type { Accusation, Claim } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { ACCEPTORS_MAX, hasBit } from "./learnerGraph.ts"
import {
  type Context,
  getClaimKey,
  getSignedMessages,
  locate,
  type On,
  PAGE_ROUNDS,
  PHASES,
  ROUNDS,
  type State,
  WINDOW
} from "./state.ts"

type Signed = Proof.SignedMessage

/** Each slot has one instance per acceptor, which has one round per page and claimer. */
export const FORKS_LANE = {
  window: WINDOW * ACCEPTORS_MAX,
  rounds: (ROUNDS / PAGE_ROUNDS) * ACCEPTORS_MAX,
  manualWatermark: true,
  grows: "rounds"
} as const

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
  const accusations = [first, second].map(({ method, round, body, signature }, i) =>
    forward.accuse({ slot, accused, isSecond: i === 1, method, round, body, signature })
  )
  return [persist.accused({ slot, accused }), ...accusations, ...claims]
}

type SignedContext = AccuserContext &
  Pick<Context, "bodyBytesMax" | "lanes"> & {
    readonly wait: Directive
    readonly proof: Proof.Verified<Signed>
    readonly votes: { readonly certificate: { readonly body: Uint8Array } }
  }

/** Returns the handler for a signed phase, which calls `store` if the message may be stored. */
export const storeUnlessForked =
  <C extends SignedContext>(store: (context: C) => Step) =>
  (context: C) => {
    const { proof, state, self, system } = context
    if (proof.author === self) return store(context)
    if (!fitsAccusation(context, proof)) return []
    if (isAccused(state, proof.index, system.rank(proof.author))) {
      const isClaimed = state.disputes.get(proof.index)!.claimed.has(getClaimKey(state, proof))
      return isClaimed ? store(context) : withhold(context)
    }
    const stored = [...(getSignedMessages(state, proof.index)?.values() ?? [])]
    const first = stored.find((it) => isConflict(it, proof))
    if (first === undefined) return store(context)
    // The `slots` lane may have moved in this turn, and `followSlots` runs only at its end.
    const index = toIndex({ slot: proof.index, accused: system.rank(proof.author) })
    if (index > context.lanes.forks.last) return context.wait
    return [startDispute(context, first, proof), withhold(context)]
  }

/**
 * Keeps the version that counts as the author's vote, whose handler will not run again. The node
 * fetches any other version again for as long as it is missing. A handler that returned `wait`
 * would instead run again for every claim in any slot.
 */
const withhold = ({ proof, votes, persist }: SignedContext): Array<Directive> =>
  Buffer.compare(votes.certificate.body, proof.body) === 0 ? [persist.withheld(proof)] : []

const toIndex = ({ slot, accused }: { slot: number; accused: number }): number =>
  (slot - 1) * ACCEPTORS_MAX + accused + 1
const forks = { lane: "forks", index: toIndex } as const

/** A node passes on an accusation, because a Byzantine accuser may have sent it to no one else. */
export const accuse: On<"accuse"> = {
  ...forks,
  round: (m) => Number(m.isSecond),
  isValid: ({ message: { accused, method }, system }) =>
    accused < system.size && PHASES.includes(method),
  each: (context) => {
    const { message, author, round, state, system, lanes, seen, verifier } = context
    // A stable checkpoint discards its disputes at once, and `followSlots` runs only afterward.
    if (message.slot < lanes.slots.lowWatermark) return []
    if (isAccused(state, message.slot, message.accused)) return []
    const other = seen("accuse", 1 - round).all.find(({ from }) => from === author)?.message
    if (other === undefined) return []
    const evidence = [toEvidence(other, system), toEvidence(message, system)] as const
    const isProven =
      isConflict(...evidence) &&
      evidence.every((it) => fitsAccusation(context, it)) &&
      verifier(evidence, true)
    return isProven ? startDispute(context, ...evidence) : []
  }
}

const toEvidence = (
  { slot, accused, method, round, body, signature }: Accusation,
  system: QuorumSystem
) => {
  const [lane, author] = [Buffer.from("slots"), system.member(accused)]
  return { kind: "message", lane, index: slot, method, round, author, body, signature } as const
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
  each: ({ message, author, self, system, seen, forward, wait }) => {
    if (system.rank(author) !== message.claimer) return []
    // Reading `state.disputes` instead would rerun this handler for every dispute in any slot.
    const hasAccused = seen("accuse", 0).all.some(({ from }) => from === self)
    return hasAccused ? forward.echo(message) : wait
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
