/**
 * Maps the positions of a subprotocol's messages into an instance of its parent.
 *
 * A child's message stays in the lane and index of the parent's instance. The child's key becomes
 * the low digits of the round: `round = childRound * span + key`. Windows, quotas, retransmission
 * and the write-ahead log therefore treat it like any other message, and it is discarded together
 * with the parent's instance. Applying the mapping again embeds a child's own children.
 *
 * Invariants:
 * - Different instances of a child share no position. A signature covers the position, so it is
 *   valid in only one instance.
 * - A child sees only its own positions, including those in its proofs. Its proofs are mapped back
 *   into the instance that received them before their signatures are verified.
 */
import { LIMITS } from "../../../base/limits.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import {
  COUNT_MAX,
  decodeLane,
  encodeLane,
  type LaneKey,
  parseLaneKey,
  SESSION_BYTES,
  toLaneKey
} from "../../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId } from "../../../wire/messages/message.ts"
import type { SignedMessage } from "../../../wire/messages/signedMessage.ts"
import { InvalidStepError } from "../handlers/directives.ts"
import type { Position } from "../types/directive.ts"
import { getPhaseSpec, type MethodSpec, type ProtocolSpec } from "../types/protocol.ts"

/**
 * The values of one field of a subprotocol's key:
 * - `"member"`: the ID of any member. In a `perMember` lane, it selects the sequence.
 * - A number n: the integers from 0 to n - 1.
 * - `{ lane }`: an index in that lane of the parent.
 * @inline
 */
export type KeyField =
  | "member"
  | number
  | {
      /** The name of the parent's lane. */
      readonly lane: string
    }
export interface KeyFields {
  readonly [field: string]: KeyField
}
export interface Key {
  readonly [field: string]: number
}

/** The session of the only call that a child receives. */
export const CHILD_SESSION: LaneKey = "\0".repeat(SESSION_BYTES)
/** The position of a child's input and output. */
export const CHILD_CALL: Position = { lane: CHILD_SESSION, index: 1, round: 0 }

export type Signed = Pick<SignedMessage, "lane" | "index" | "method" | "round">

export class Embedding {
  /** The parent's lane, or `undefined` if the children belong to the parent's calls. */
  readonly lane: string | undefined
  /** The number of the parent's rounds that one round of the child occupies. */
  readonly span: number
  private readonly name: string
  private readonly parent: string
  private readonly child: ProtocolSpec
  private readonly indexField: string | undefined
  /** In a `perMember` lane, the field that selects the sequence. */
  private readonly ownerField: string | undefined
  /** The other fields of the key, from the least significant digit. */
  private readonly digits: ReadonlyArray<readonly [field: string, values: "member" | number]>
  /** The largest window among the child's lanes. A child's index is the lowest digit of all. */
  private readonly window: number
  private readonly byOwnId = new Map<MethodId, MethodSpec>()
  private readonly byEmbeddedId = new Map<MethodId, MethodSpec>()

  constructor(parent: ProtocolSpec, name: string, child: ProtocolSpec, fields: KeyFields) {
    this.parent = parent.name
    this.name = name
    this.child = child
    const digits: Array<[string, "member" | number]> = []
    for (const [field, values] of Object.entries(fields)) {
      if (typeof values === "object") [this.indexField, this.lane] = [field, values.lane]
      else digits.push([field, values])
    }
    if (parent.stateful?.lanes?.[this.lane ?? ""]?.perMember === true)
      this.ownerField = digits.find(([, values]) => values === "member")?.[0]
    this.digits = digits.filter(([field]) => field !== this.ownerField)
    const lanes = Object.values(child.stateful?.lanes ?? {})
    this.window = Math.max(1, ...lanes.map(({ window = 1 }) => window))
    this.span = this.digits.reduce((span, [, values]) => span * getRadix(values), this.window)
    for (const method of child.methods.filter(({ call }) => call === "phase")) {
      this.byOwnId.set(getMethodId(method.fullName), method)
      this.byEmbeddedId.set(getMethodId(this.toFullName(method)), method)
    }
  }

  /** Returns a name such as `acs.v1.CommonSubset/rbc.Echo`. */
  toFullName({ fullName }: Pick<MethodSpec, "fullName">): string {
    return `${this.parent}/${this.name}.${fullName.slice(fullName.indexOf("/") + 1)}`
  }

  /**
   * Returns a position in the instance with this key.
   *
   * @param call the parent's call, if its handler is running for one
   * @throws InvalidStepError if the key is invalid
   */
  find(key: Key, system: QuorumSystem, call: Omit<Position, "round"> | undefined): Position {
    const { name, lane, indexField, ownerField } = this
    const fail = (field: string) =>
      new InvalidStepError(`used an invalid key for ${name}: ${field} is ${key[field]}`)
    let round = 0
    for (const [field, values] of this.digits.toReversed()) {
      const digit = values === "member" ? system.rank(key[field]!) : key[field]!
      if (!isBelow(digit, getRadix(values))) throw fail(field)
      round = round * getRadix(values) + digit
    }
    round *= this.window
    if (lane === undefined) {
      if (call === undefined) throw new InvalidStepError(`used ${name} outside a client call`)
      return { lane: call.lane, index: call.index, round }
    }
    const index = key[indexField!]!
    if (!Number.isSafeInteger(index) || index < 1) throw fail(indexField!)
    if (ownerField === undefined) return { lane, index, round }
    if (system.rank(key[ownerField]!) < 0) throw fail(ownerField)
    return { lane: toLaneKey(lane, key[ownerField]), index, round }
  }

  /** Returns the key of the instance at a position, or `undefined` if it names a non-member. */
  getKey({ lane, index, round }: Position, { members }: QuorumSystem): Key | undefined {
    const key = this.indexField === undefined ? {} : { [this.indexField]: index }
    if (this.ownerField !== undefined) key[this.ownerField] = parseLaneKey(lane).owner!
    let rest = Math.floor(round / this.window)
    for (const [field, values] of this.digits) {
      const digit = rest % getRadix(values)
      if (values === "member" && digit >= members.length) return undefined
      key[field] = values === "member" ? members[digit]! : digit
      rest = Math.floor(rest / getRadix(values))
    }
    return key
  }

  /** Returns the rounds below {@link span} that are valid in a group of this size. */
  listRounds(size: number): ReadonlyArray<number> {
    let rounds = Array.from({ length: this.window }, (_, i) => i)
    let unit = this.window
    for (const [, values] of this.digits) {
      const length = values === "member" ? size : values
      rounds = Array.from({ length }, (_, digit) => rounds.map((it) => it + digit * unit)).flat()
      unit *= getRadix(values)
    }
    return rounds
  }

  /** Returns the parts of an instance's name, such as `["epoch=7", "proposer=2"]`. */
  formatKey(at: Position, system: QuorumSystem): ReadonlyArray<string> {
    return Object.entries(this.getKey(at, system) ?? {}).map(([field, it]) => `${field}=${it}`)
  }

  /** Converts a position to the child's own, given the child's lane there. */
  toChild({ round }: Pick<Position, "round">, lane = CHILD_SESSION): Position {
    return { lane, index: (round % this.window) + 1, round: Math.floor(round / this.span) }
  }

  /**
   * Converts an index and round of the child into a position in the parent.
   * @param at a position in the parent that identifies the child's instance
   */
  toParent(at: Position, { index, round }: Omit<Position, "lane">): Position {
    const key = (at.round % this.span) - (at.round % this.window)
    return { lane: at.lane, index: at.index, round: round * this.span + key + index - 1 }
  }

  /** Returns true if a child's own position is within its lane's window. */
  hasIndex({ lane, index }: Omit<Position, "round">): boolean {
    return isBelow(index - 1, this.child.stateful?.lanes?.[lane]?.window ?? 1)
  }

  /**
   * Converts a proof that the child at `at` holds. The proofs of other protocols are unchanged. A
   * proof that no instance could have produced receives an ID for which no signature is valid.
   */
  toParentProof<P extends Signed>(at: Position, proof: P): P {
    const phase = this.byOwnId.get(proof.method)
    if (phase === undefined) return proof
    const { lane = CHILD_SESSION } = getPhaseSpec(phase)
    const isPossible =
      decodeLane(proof.lane) === lane &&
      this.hasIndex({ lane, index: proof.index }) &&
      isBelow(proof.round, COUNT_MAX / this.span)
    if (!isPossible) return { ...proof, method: 0 }
    const method = getMethodId(this.toFullName(phase))
    return { ...proof, ...this.toParent(at, proof), lane: encodeLane(at.lane), method }
  }

  /**
   * Reverses {@link toParentProof}. Returns `undefined` unless the child at `at` made the proof.
   */
  toChildProof<P extends Signed>(at: Position, proof: P | undefined): P | undefined {
    const phase = proof && this.byEmbeddedId.get(proof.method)
    if (proof === undefined || phase === undefined) return undefined
    const own = this.toChild(proof, getPhaseSpec(phase).lane)
    const { lane, index, round } = this.toParent(at, own)
    if (decodeLane(proof.lane) !== lane || proof.index !== index || proof.round !== round)
      return undefined
    return { ...proof, ...own, lane: encodeLane(own.lane), method: getMethodId(phase.fullName) }
  }
}

/** A member's digit is its rank. The radix is fixed, so that positions need no group to convert. */
const getRadix = (values: "member" | number): number =>
  values === "member" ? LIMITS.membersMax : values

const isBelow = (value: number, limit: number): boolean =>
  Number.isInteger(value) && value >= 0 && value < limit
