/**
 * The signed statements with which an epoch's members choose and certify its successor.
 *
 * A *certificate* is a handover that enough members have signed. It verifies against the
 * configuration that it ends, so any single node can pass on a whole *chain* of certificates, and
 * that is the only way in which a node or a client learns of a later epoch.
 *
 * Signatures are verified only in a Byzantine group, because with crash faults, members do not lie.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { OperationSchema } from "../../gen/quorate/v1/application_pb.ts"
import {
  ChainSchema,
  type Statement,
  Statement_Kind,
  StatementSchema
} from "../../gen/quorate/v1/membership_pb.ts"
import { bytesEqual, concatAll, encodeAscii, toBigEndian, toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Signer, VerifySignature } from "../base/ports.ts"
import { sha256 } from "../base/sha256.ts"
import { tryOrUndefined } from "../base/tryOrUndefined.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { SIGNATURE_BYTES } from "./merkleBatch.ts"
import type { EpochPlan } from "./messages/epochState.ts"

export type { Statement }
export const { ENDORSEMENT, HANDOVER, RECOVERY } = Statement_Kind

const RECOVERY_STEP = 1_000
const ID_BYTES = 2
const ENTRY_BYTES = ID_BYTES + SIGNATURE_BYTES
const DOMAIN = /* @__PURE__ */ encodeAscii("quorate-statement/1")

/** Returns an unsigned statement about the end of an epoch. */
export const makeStatement = (
  kind: Statement_Kind,
  { number, digest }: Pick<EpochPlan, "number" | "digest">,
  fields: Pick<Statement, "next"> & Partial<Pick<Statement, "round" | "states">>
): Statement => create(StatementSchema, { kind, epoch: number, digest, ...fields })

/** Returns the bytes that a member signs, which also identify what a statement says. */
export const encodeStatementPreimage = (statement: Statement): Uint8Array =>
  concatAll([DOMAIN, sha256(toBinary(StatementSchema, { ...statement, signatures: NONE }))])
const NONE = new Uint8Array(0)

/** @param signer absent in a group without keys */
export const signStatement = (statement: Statement, self: NodeId, signer?: Signer): Statement => {
  const signature =
    signer?.sign(encodeStatementPreimage(statement)) ?? new Uint8Array(SIGNATURE_BYTES)
  return { ...statement, signatures: encodeSignatures(new Map([[self, signature]])) }
}

const encodeSignatures = (signatures: ReadonlyMap<NodeId, Uint8Array>): Uint8Array =>
  concatAll([...signatures].flatMap(([node, bytes]) => [toBigEndian(node, ID_BYTES), bytes]))

/** Returns the signatures by signer. The result is empty if they are malformed. */
export const decodeSignatures = (bytes: Uint8Array): ReadonlyMap<NodeId, Uint8Array> => {
  const signatures = new Map<NodeId, Uint8Array>()
  for (let at = 0; at + ENTRY_BYTES <= bytes.length; at += ENTRY_BYTES)
    signatures.set(256 * bytes[at]! + bytes[at + 1]!, bytes.slice(at + ID_BYTES, at + ENTRY_BYTES))
  // An entry that the map omits would go unverified.
  return signatures.size * ENTRY_BYTES === bytes.length ? signatures : new Map()
}

/** Nodes may use different learners' views, but must accept the same signers. */
export const isSignedBy = (
  system: QuorumSystem,
  quorum: "oneCorrect" | "quorum",
  signatures: Uint8Array
): boolean => {
  const signers = [...decodeSignatures(signatures).keys()]
  const views = Object.keys(system.learners?.named ?? {}).map(system.forLearner)
  return [system, ...views].every((view) => view.isQuorum(signers, view[quorum]))
}

/** Merges the signatures of the statements that say the same. */
export const mergeStatements = (statements: Iterable<Statement>): ReadonlyArray<Statement> =>
  Array.from(
    Map.groupBy(statements, (it) => toHex(encodeStatementPreimage(it))).values(),
    (same) => {
      const entries = same.flatMap(({ signatures }) => [...decodeSignatures(signatures)])
      return { ...same[0]!, signatures: encodeSignatures(new Map(entries)) }
    }
  )

/** What a node or a client needs in order to follow a chain. */
export interface ChainPorts<Plan extends EpochPlan = EpochPlan> {
  /** Returns `undefined` unless the bytes are a valid configuration of this group. */
  readonly parsePlan: (config: Uint8Array) => Plan | undefined
  readonly verify: VerifySignature | undefined
}

/** Returns true if the statement is about this epoch, and its signers are members and genuine. */
export const isAuthentic = (
  statement: Statement,
  { number, digest, system, keys }: EpochPlan,
  { verify }: Pick<ChainPorts, "verify">
): boolean => {
  if (statement.epoch !== number || !bytesEqual(statement.digest, digest)) return false
  const signatures = [...decodeSignatures(statement.signatures)]
  if (signatures.some(([node]) => system.rank(node) < 0)) return false
  if (system.model === "crash" || keys.size === 0) return true
  const preimage = encodeStatementPreimage(statement)
  return signatures.every(([node, bytes]) => verify?.(keys.get(node)!, preimage, bytes) === true)
}

/**
 * Returns true if an authentic statement proves that its epoch has ended. One correct member can
 * vouch for an executed stop sign. A group without a state has none, and decides by a quorum.
 */
export const isCertificate = ({ kind, states, signatures }: Statement, system: QuorumSystem) =>
  kind === RECOVERY
    ? system.model === "crash"
    : kind === HANDOVER &&
      isSignedBy(system, states.length > 0 ? "oneCorrect" : "quorum", signatures)

/** Bounds a certificate's size without `next`: the signatures, and 2 KiB for the rest. */
export const getOverheadBytesMax = ({ size }: QuorumSystem): number => size * ENTRY_BYTES + 2_048

/** An epoch after the first, with the certificate that leads to it. */
export interface Link<Plan extends EpochPlan = EpochPlan> {
  readonly certificate: Statement
  readonly plan: Plan
}

/**
 * Returns the number of the epoch that a disaster recovery creates: 1,000, then 2,000, and so on.
 * It exceeds the epochs that the survivor may have missed. Two recoveries of the same group get the
 * same number, so that neither supersedes the other.
 */
export const getRecoveredEpoch = (epoch: number): number =>
  RECOVERY_STEP * (Math.round(epoch / RECOVERY_STEP) + 1)

const getNextEpoch = ({ kind, epoch }: Statement): number =>
  kind === RECOVERY ? getRecoveredEpoch(epoch) : epoch + 1

/** Whether both plans list node `id` with the same key. */
const hasMember = (plan: EpochPlan, id: NodeId, { keys }: EpochPlan): boolean =>
  keys.has(id) && bytesEqual(keys.get(id)!, plan.keys.get(id) ?? NONE)

/**
 * Returns the later epochs that the certificates prove, oldest first.
 *
 * @param known the caller's epochs, oldest first, of which there must be at least one
 */
export const followChain = <Plan extends EpochPlan>(
  known: ReadonlyArray<EpochPlan>,
  certificates: ReadonlyArray<Statement>,
  ports: ChainPorts<Plan>
): ReadonlyArray<Link<Plan>> => {
  const plans = [...known]
  const links: Array<Link<Plan>> = []
  for (const certificate of certificates.filter((it) => getNextEpoch(it) > known.at(-1)!.number)) {
    const last = plans.at(-1)!
    const number = getNextEpoch(certificate)
    const wasMissed = certificate.epoch < last.number && last.number < number
    if (!isCertificate(certificate, last.system)) break
    if (!wasMissed && !isAuthentic(certificate, last, ports)) break
    const plan = ports.parsePlan(certificate.next)
    if (plan?.number !== number) break
    // A recovery cannot name an epoch that it has missed, so its survivor must be a member.
    if (wasMissed && !plans.some((it) => hasMember(it, plan.system.member(0), plan))) break
    plans.push(plan)
    links.push({ certificate, plan })
  }
  return links
}

/** Encodes as many of the first certificates as fit in `bytesMax`. */
export const encodeChain = (
  certificates: ReadonlyArray<Statement>,
  bytesMax = Number.POSITIVE_INFINITY
): Uint8Array => {
  // Protobuf encodes a list as the concatenation of its elements.
  const parts = certificates.map((it) =>
    toBinary(ChainSchema, create(ChainSchema, { certificates: [it] }))
  )
  let bytes = 0
  return concatAll(parts.filter(({ length }) => (bytes += length) <= bytesMax))
}

/** Returns no certificates if the bytes are malformed. */
export const decodeChain = (bytes: Uint8Array): ReadonlyArray<Statement> =>
  tryOrUndefined(() => fromBinary(ChainSchema, bytes, { readUnknownFields: false }))
    ?.certificates ?? []

/** Returns the body of the stop sign for `next`, which poses as an operation with that content. */
export const encodeStopSign = (next: Uint8Array): Uint8Array =>
  toBinary(OperationSchema, create(OperationSchema, { content: next }))

/** Returns the configuration in a stop sign's body, or in the command that was made from it. */
export const decodeStopSign = (bytes: Uint8Array): Uint8Array =>
  tryOrUndefined(() => fromBinary(OperationSchema, bytes))?.content ?? NONE
