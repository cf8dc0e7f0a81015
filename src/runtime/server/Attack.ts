/** Makes a member of a running group Byzantine, for demonstrations and tests with real nodes. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { NodeId } from "../../base/NodeId.ts"
import { ReplicaCore, type ReplicaCoreOptions } from "../../replica/replicaCore.ts"
import { getCodec } from "../protocol/codec.ts"
import type { Input, InputInit, KeyOf } from "../protocol/method.ts"
import { getMethods } from "../protocol/methodOptions.ts"
import type { ServiceOf } from "../protocol/Proof.ts"
import { makeAttackPorts } from "./attackPorts.ts"
import { Member } from "./Member.ts"

/** Changes that the member makes to the messages of a correct node. */
export interface Attack {
  /** Returns what a member gets in place of a phase message. `undefined`: nothing. */
  readonly toMember?: (message: AttackedMessage) => Uint8Array | undefined
  /**
   * Returns the body that a client receives in place of a reply, or `undefined` to drop the reply.
   * It is called for the replies of every method, and `body` may be the digest of a long reply.
   */
  readonly toClient?: (body: Uint8Array) => Uint8Array | undefined
  /** Holds back each phase message for so long. Default: 0 */
  readonly delayMs?: number
  /** Sends each phase message so often. Default: 1 */
  readonly copies?: number
  /** The node is correct while this function returns false. Default: it attacks from its start. */
  readonly isActive?: () => boolean
}
export interface AttackedMessage {
  readonly to: NodeId
  /** Local name of the phase, such as "prePrepare". */
  readonly phase: string
  readonly body: Uint8Array
  /** The place of the receiver in the sorted list of members, from 0. */
  readonly rank: number
  /** The lane of the message, or the session of its call. */
  readonly lane: string
  readonly index: number
  readonly round: number
  /** What the attack wants to remember. It is empty when the node starts. */
  readonly memory: Map<string, object>
}

/** The lies that a node has told in one place, by phase. */
export type SentMutations<M> = { readonly [K in KeyOf<M, "phase">]?: Input<M, K> }
/** The fields in which a lie differs from the message. `undefined`: the node tells the truth. */
export type Mutators<M> = {
  readonly [K in KeyOf<M, "phase">]?: (
    message: Input<M, K>,
    told: SentMutations<M>
  ) => InputInit<M, K> | undefined
}

/** Places whose lies a node remembers. */
const POSITIONS_MAX = 1_024

/**
 * A node that tells some members one thing and the others another. `lies` has a function for each
 * phase in which it lies: it gets the true message, and returns the fields that differ in the other
 * one. About half of the members hear all lies of a place, which is an index and round; the rest
 * hear the truth. So later votes can support a lie, which they find in `told`. Several such nodes
 * support only their own lies.
 *
 * ```ts
 * Attack.equivocate(Tendermint, {
 *   propose: () => ({ value: OTHER }),
 *   prevote: (_, { propose }) => propose && { id: hashValue(propose.value!) }
 * })
 * ```
 *
 * Functions must be pure, because the node sends some messages again. It remembers the lies of the
 * newest 1,024 places, until it starts again.
 */
export const equivocate = <M>(
  { descriptor }: ServiceOf<M>,
  lies: Mutators<M>
): Required<Pick<Attack, "toMember">> => {
  const codecs = new Map(getMethods(descriptor).map((it) => [it.name, getCodec(it.desc.input)]))
  const lieAbout = lies as { readonly [phase: string]: (message: any, told: any) => any }
  return {
    toMember: ({ phase, body, rank, lane, index, round, memory }) => {
      // Another half in the next place: whom a lie reaches can matter.
      const hearsLies = (rank + index + round) % 2 === 0
      if (!hearsLies || !Object.hasOwn(lieAbout, phase)) return body
      const codec = codecs.get(phase)!
      const place = `${lane} ${index} ${round}`
      const told = memory.get(place) ?? {}
      const truth = codec.decode(body)
      const lie = lieAbout[phase]!(truth, told)
      if (lie === undefined) return body
      const bytes = codec.encode({ ...truth, ...lie })
      memory.set(place, { ...told, [phase]: codec.decode(bytes) })
      if (memory.size > POSITIONS_MAX) memory.delete(memory.keys().next().value!)
      return bytes
    }
  }
}

/**
 * Provide it to `Replica.layer`, and the member's own layer to it. The node signs what it changes
 * with its own key.
 */
export const layer = (attack: Attack): Layer.Layer<Member, never, Member> =>
  Layer.effect(
    Member,
    Effect.map(Member, (member) => Member.of({ ...member, makeCore: makeAttackingCore(attack) }))
  )

const makeAttackingCore =
  (attack: Attack) =>
  (options: ReplicaCoreOptions): ReplicaCore => {
    const later = (delayMs: number, then: () => void): void => void setTimeout(then, delayMs)
    return new ReplicaCore({ ...options, ports: makeAttackPorts(attack, options, later) })
  }
