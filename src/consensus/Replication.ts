/** Building blocks for a consensus protocol that replicates any `StateMachine`. */
import type { Operation } from "../../gen/quorate/v1/application_pb.ts"
import { type CallerFields, toCaller } from "../protocol/caller.ts"
import type { Query } from "../protocol/stateMachine/definition.ts"

export { planBatch } from "./pipelining.ts"
export { pauseTimeout } from "./timeoutPause.ts"
export type { Query }

/**
 * Creates the argument of the `read` directive from an operation and its authenticated caller.
 *
 * @param nowMs this node's estimate of the agreed time, in milliseconds since the Unix epoch
 */
export const toQuery = (
  { content }: Pick<Operation, "content">,
  call: CallerFields,
  nowMs: number
): Query => ({ content, nowMs, ...toCaller(call), mayBackUp: call.isOperator === true })
