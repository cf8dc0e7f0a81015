import { isEffect } from "effect/Effect"
import { toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { wrapHandlers } from "../../server/engine/handlers/wrapHandlers.ts"
import { flattenStep, isWait } from "../../server/engine/types/directive.ts"
import { isReferable, type ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { digestMessage, type SignedMessage } from "../../wire/messages/signedMessage.ts"
import type { Fail } from "../linearizability/propertyViolation.ts"

/** The fields of a phase handler's context that identify its message. */
interface MessageContext {
  readonly laneKey: string
  readonly index: number
  readonly round: number
  readonly author?: NodeId
  readonly votes?: { readonly author: NodeId }
  readonly call?: { readonly key: string } | undefined
  readonly state: unknown
  readonly proof?: SignedMessage
}

/**
 * Wraps a node's phase handlers to check that each handler receives at most one message per
 * protocol instance, phase, round and author (guarantee P1). The wrapper lasts until the node
 * restarts, because a restarted node receives its messages again.
 *
 * There are exceptions. A handler that returned `wait` or an Effect is rerun with its message. In a
 * protocol whose messages reference each other, as in a DAG, a handler may also receive a second
 * value from an equivocating author, because another message references that value. It may receive
 * a referenced message again for as long as `lookup` does not find it.
 */
export const withDuplicateCheck = (fail: Fail, spec: ProtocolSpec, node: NodeId): ProtocolSpec => {
  const seen = new Set<string>()
  return wrapHandlers(spec, (run, info) => {
    if (info.kind !== "method" || info.method.call !== "phase") return run
    const { name, handler } = info.method
    // A copy is fetched again for as long as the protocol declines to store it.
    if (info.rule === "fetched") return run
    const canBeParent = info.method.signed === true && isReferable(info.method, spec)
    const lane = typeof handler === "function" ? undefined : handler.lane
    return (context: MessageContext) => {
      const author = context.author ?? context.votes?.author
      const instance =
        lane === undefined ? context.call?.key : `${context.laneKey}/${context.index}`
      // Only `each` handlers, which receive `author`, may read `proof`.
      const isParent = canBeParent && context.author !== undefined
      const value = isParent && context.proof ? toHex(sha256(context.proof.body)) : ""
      const key = `${info.rule} ${name} ${instance} ${context.round} ${author} ${value}`
      if (seen.has(key) && !(isParent && isMissing(spec, lane, context))) {
        const detail =
          `a handler on node ${node} received the same message from node ${author} twice: ` +
          `${name} of ${instance} round ${context.round}`
        fail({ property: "P1", nodes: [node, author!], instance: lane && instance, detail })
      }
      const result = run(context)
      if (!flattenStep(result).some(isWait) && !isEffect(result)) seen.add(key)
      return result
    }
  })
}

/** Returns true if the protocol has not stored the signed message that a handler is receiving. */
const isMissing = (
  { stateful }: ProtocolSpec,
  lane: string | undefined,
  { state, proof }: MessageContext
): boolean => {
  if (lane === undefined || proof === undefined) return false
  const name = digestMessage({ ...proof, lane })
  return stateful?.lookup?.({ state, lane, index: proof.index, name }) === undefined
}
