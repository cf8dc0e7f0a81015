/** The identity of a client, as a state machine receives it. */
import type { IncomingCall } from "./context.ts"
import type { Caller } from "./stateMachine/definition.ts"

export type CallerFields = Pick<IncomingCall, "clientKey" | "isOperator">

/**
 * Returns the caller as the state machine sees it. On a plaintext connection, handlers see every
 * client as an operator without a key. The state machine's `isOperator` must be true only for an
 * authenticated operator, so it also requires a key.
 */
export const toCaller = ({ clientKey, isOperator }: CallerFields): Caller => ({
  clientKey,
  isOperator: isOperator === true && clientKey.length > 0
})
