/**
 * Byzantine behavior for tests and demonstrations, in a simulation or in a real group.
 *
 * An attacking node runs the correct protocol, but its replies and phase messages are altered as
 * they leave.
 */

import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { getCodec } from "../protocol/codec.ts"
import type { Input, InputInit, KeyOf, ServiceOf } from "../protocol/method.ts"
import { getMethods } from "../protocol/methodOptions.ts"
import { Member } from "../runtime/host/Member.ts"
import type { CoreOptions } from "../server/node.ts"
import { type Attack, type AttackedMessage, makeAttackPorts } from "./attackPorts.ts"

export type { Attack }

/**
 * The altered messages that a node has already sent for the same index and round, by phase.
 * @inline
 */
type SentMutations<M> = { readonly [K in KeyOf<M, "phase">]?: Input<M, K> }
/**
 * The functions with which {@link equivocate} alters messages, by phase. Each receives the correct
 * message and returns the fields to replace, or `undefined` to send the message unchanged.
 * @inline
 */
type Mutators<M> = {
  readonly [K in KeyOf<M, "phase">]?: (
    message: Input<M, K>,
    sent: SentMutations<M>
  ) => InputInit<M, K> | undefined
}

/** The maximum number of positions (lane, index and round) whose altered messages are kept. */
const POSITIONS_MAX = 1_024

/**
 * Creates an attack in which a node equivocates. For each index and round, about half of the
 * members receive the altered messages, and the rest receive the correct messages.
 *
 * A mutator's second argument contains the altered messages of earlier phases, so that the node's
 * votes can support its altered proposal. Several attacking nodes do not collude. The node
 * remembers its altered messages for the 1,024 most recent positions, and forgets them when it
 * restarts.
 *
 * @param service the generated service class
 * @param mutators a mutator for each phase to alter. Mutators must be pure, because messages can be
 * retransmitted.
 * @example
 * ```ts
 * import { Attack } from "quorate/testing"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * const attack = Attack.equivocate(ReliableBroadcast, {
 *   echo: ({ text }) => ({ text: `not ${text}` }),
 *   ready: (_, { echo }) => echo && { text: echo.text }
 * })
 * ```
 */
export const equivocate = <M>(
  { descriptor }: ServiceOf<M>,
  mutators: Mutators<M>
): { readonly toMember: (message: AttackedMessage) => Uint8Array | undefined } => {
  const codecs = new Map(getMethods(descriptor).map((it) => [it.name, getCodec(it.desc.input)]))
  const mutatorsByPhase = mutators as { readonly [phase: string]: (message: any, sent: any) => any }
  return {
    toMember: ({ phase, body, rank, lane, index, round, memory }) => {
      // Swap the two halves from one index or round to the next, because a bug may appear only
      // when a particular member, such as the next leader, is deceived.
      const isDeceived = (rank + index + round) % 2 === 0
      if (!isDeceived || !Object.hasOwn(mutatorsByPhase, phase)) return body
      const codec = codecs.get(phase)!
      const position = `${lane} ${index} ${round}`
      const sent = memory.get(position) ?? {}
      const original = codec.decode(body)
      const mutation = mutatorsByPhase[phase]!(original, sent)
      if (mutation === undefined) return body
      const bytes = codec.encode({ ...original, ...mutation })
      memory.set(position, { ...sent, [phase]: codec.decode(bytes) })
      if (memory.size > POSITIONS_MAX) memory.delete(memory.keys().next().value!)
      return bytes
    }
  }
}

/**
 * Makes a real node Byzantine. Place this layer between `Replica.layer` and the member's layer. The
 * node signs the altered messages with its own key.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { NodeGroup } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 * import { Attack } from "quorate/testing"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * const SlowNode = Replica.layer(Bracha).pipe(
 *   Layer.provide(Attack.layer({ delayMs: 500 })),
 *   Layer.provide(NodeGroup.layerMember("group.json", 4))
 * )
 * ```
 */
export const layer = (attack: Attack): Layer.Layer<Member, never, Member> => {
  const decorateCore = (options: CoreOptions): CoreOptions => ({
    ...options,
    // biome-ignore lint/style/noRestrictedGlobals: this layer runs in a real node
    ports: makeAttackPorts(attack, options, (delayMs, send) => setTimeout(send, delayMs))
  })
  return Layer.effect(
    Member,
    Effect.map(Member, (member) => Member.of({ ...member, decorateCore }))
  )
}
