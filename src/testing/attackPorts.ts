/** Applies an `Attack` by intercepting the messages that a correct node sends. */

import type { NodeId } from "../base/NodeId.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import type { CoreOptions } from "../server/node.ts"
import type { ReplicaPorts } from "../server/ports.ts"
import { getMethodId, isAbandonment, type MethodId } from "../wire/messages/message.ts"
import { encodePhasePreimage, isThresholdSignature } from "../wire/signedBytes.ts"

/** Maps the method IDs on the wire to local names. */
const getPhaseNames = (protocols: ReadonlyArray<ProtocolSpec>): ReadonlyMap<MethodId, string> =>
  new Map(protocols.flatMap((it) => it.methods.map((m) => [getMethodId(m.fullName), m.name])))

/**
 * Describes how a Byzantine node tampers with the messages that its correct handlers produce. Pass
 * it to `Simulation.check` as `byzantine.attack`, or to `Attack.layer` for a real node.
 */
export interface Attack {
  /**
   * Returns the encoded body that a member receives in place of a phase message, or `undefined` to
   * drop the message. The replacement is signed again, except in a threshold-signed phase, where it
   * carries the original share, which is invalid for it.
   * @defaultValue messages are sent unchanged
   */
  readonly toMember?: (message: AttackedMessage) => Uint8Array | undefined
  /**
   * Returns the body that a client receives in place of a reply, or `undefined` to drop the reply.
   * It is called for the replies of every method, and `body` may be the digest of a long reply.
   */
  readonly toClient?: (body: Uint8Array) => Uint8Array | undefined
  /**
   * The delay added to each phase message, in milliseconds.
   * @defaultValue 0
   */
  readonly delayMs?: number
  /**
   * The number of times that each phase message is sent.
   * @defaultValue 1
   */
  readonly copies?: number
  /**
   * Switches the attack on and off. The node behaves correctly while this function returns false.
   * @defaultValue always active
   */
  readonly isActive?: () => boolean
}

/** An outgoing phase message that {@link Attack.toMember} can replace or drop. */
export interface AttackedMessage {
  /** The ID of the recipient. */
  readonly to: NodeId
  /** The local name of the phase, such as `"prePrepare"`. */
  readonly phase: string
  /** The Protobuf-encoded message that a correct node would send. */
  readonly body: Uint8Array
  /** The recipient's zero-based position in the sorted list of members. */
  readonly rank: number
  /** The message's lane, or the client session if the message belongs to a call. */
  readonly lane: string
  /** The message's index in its lane or session, such as a slot number. */
  readonly index: number
  /** The message's round within that index, such as a ballot or view number. */
  readonly round: number
  /** Storage that the attack can use between messages. It is empty whenever the node starts. */
  readonly memory: Map<string, object>
}

/**
 * Wraps a node's ports so that they alter what it sends. The `schedule` function is injected so
 * that the simulator can use virtual time.
 */
export const makeAttackPorts = (
  { toMember, toClient, delayMs = 0, copies = 1, isActive = () => true }: Attack,
  { ports, self, system, keyring, protocols }: CoreOptions,
  schedule: (delayMs: number, callback: () => void) => void
): ReplicaPorts => {
  const names = getPhaseNames(protocols)
  const memory = new Map<string, object>()
  return {
    ...ports,
    sendToPeer: (to, message) => {
      if (message.kind !== "phase" || isAbandonment(message) || !isActive())
        return ports.sendToPeer(to, message)
      const { body: originalBody, lane, index, round } = message
      const target = { to, phase: names.get(message.method)!, rank: system.rank(to) }
      const body = toMember
        ? toMember({ ...target, body: originalBody, lane, index, round, memory })
        : originalBody
      if (body === undefined) return
      // Drop `wire`, the cached encoding of the original message.
      const { wire: _, signature, ...unsigned } = message
      const changed = { ...unsigned, body }
      const signed =
        signature === undefined || keyring === undefined
          ? changed
          : {
              ...changed,
              signature: isThresholdSignature(signature)
                ? signature
                : keyring.signer.sign(
                    encodePhasePreimage(keyring.scope, { ...changed, author: self })
                  )
            }
      const send = (): void => {
        for (let i = 0; i < copies; i++) ports.sendToPeer(to, signed)
      }
      if (delayMs === 0) send()
      else schedule(delayMs, send)
    },
    sendToClient: (route, reply) => {
      const body = toClient === undefined || !isActive() ? reply.body : toClient(reply.body)
      if (body !== undefined) ports.sendToClient(route, { ...reply, body })
    }
  }
}
