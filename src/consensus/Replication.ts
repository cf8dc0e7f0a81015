/**
 * Building blocks for a consensus protocol that replicates any `StateMachine`: hosting it and
 * validating its operations. Applications that only use a protocol do not need them.
 */
import type { DescMessage, MessageShape } from "@bufbuild/protobuf"
import { type Command, CommandSchema, type Operation } from "../../gen/quorate/v1/application_pb.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { getErrorMessage } from "../base/errorMessage.ts"
import { type CallerFields, toCaller } from "../protocol/caller.ts"
import { getCodec } from "../protocol/codec.ts"
import { findUnknown, formatInvalid } from "../protocol/knownFields.ts"
import type { Caller, OperationContext, StateMachine } from "../protocol/StateMachine.ts"
import type { ReadOnly } from "../protocol/stateful.ts"
import { OperationRejectedError } from "../server/engine/types/operationRejectedError.ts"
import { exceedsStateLimit, formatStateFull } from "../state/stateLimit.ts"
import { isMadeOfTables } from "../state/Table.ts"

export { checkPeerSupport, listFieldIds } from "../protocol/knownFields.ts"
export { toDownloadParts } from "../state/blobStream.ts"
export { checkDivergence, formatDivergence } from "./divergence.ts"
export { planBatch } from "./pipelining.ts"

/** The part of a `StateMachine` that decodes and validates operations. */
export type OperationValidator<Op extends DescMessage> = Pick<
  StateMachine<never, Op, never>,
  "operation" | "validate"
>

class CommandContext implements OperationContext {
  readonly clientKey: Uint8Array
  readonly isOperator: boolean
  readonly timeMs: number
  readonly stateBytesMax: number
  private readonly callId: { readonly key: string } | undefined

  constructor(
    { clientKey, isOperator, timeMs }: Command,
    callId: { readonly key: string } | undefined,
    stateBytesMax: number
  ) {
    this.clientKey = clientKey
    this.isOperator = isOperator
    this.timeMs = timeMs
    this.stateBytesMax = stateBytesMax
    this.callId = callId
  }
  /** Computed lazily, because it is rarely read and costs more than executing a small operation. */
  get call(): string {
    return this.callId?.key ?? ""
  }
}

/**
 * Adapts a `StateMachine` so that a protocol can run it. Pass the result as `stateMachine` in the
 * protocol's declarations.
 *
 * The protocol must commit only operations that a correct node has checked with
 * {@link validateOperation}, because a node halts if it cannot interpret a committed operation.
 *
 * @throws TypeError if `tentative` is set for a state that cannot be rolled back, or if `growth` is
 * defined without `size`
 */
export const toSpec = <State, Op extends DescMessage, Res extends DescMessage>(
  stateMachine: StateMachine<State, Op, Res>
) => {
  const { operation, result, initial, apply, read, gauges, size, onRecovered, comparable } =
    stateMachine
  const { tentative = false, growth } = stateMachine
  if (growth !== undefined && size === undefined)
    throw new TypeError('"growth" requires "size", which returns the size of the state in bytes')
  if (tentative && !isMadeOfTables(initial()))
    throw new TypeError('"tentative" requires a state that is a Table or an object of Tables')
  const { encode } = getCodec(result)
  return {
    command: CommandSchema,
    initial,
    tentative,
    apply: (
      state: State,
      command: Command,
      about: { readonly stateBytesMax: number; readonly call: { readonly key: string } | undefined }
    ) => {
      const { call, stateBytesMax } = about
      if (command.rejection !== "") throw new OperationRejectedError(command.rejection)
      const decoded = decode(operation, command.content)
      if (typeof decoded === "string") throw new Error(formatUninterpretable(decoded))
      if (growth !== undefined) {
        const before = state as ReadOnly<State>
        const [bytes, added] = [size!(before), growth(before, decoded)]
        if (exceedsStateLimit(bytes, added, stateBytesMax))
          throw new OperationRejectedError(formatStateFull(bytes + added, stateBytesMax))
      }
      const context = new CommandContext(command, call, stateBytesMax)
      return { content: encode(apply(state, decoded, context)) }
    },
    read: (
      state: ReadOnly<State>,
      { content, clientKey = NO_BYTES, isOperator = false }: Query
    ) => {
      const decoded = decode(operation, content)
      if (typeof decoded === "string") throw new OperationRejectedError(formatInvalid(decoded))
      const found = read(state, decoded, { clientKey, isOperator })
      return found && { content: encode(found) }
    },
    gauges,
    ...(size && { size }),
    ...(comparable && { comparable }),
    reconfigurable: true,
    ...(onRecovered && { onRecovered })
  }
}

/**
 * The argument of the `read` directive: an encoded read-only operation and the caller's identity.
 * The query is anonymous if `clientKey` and `isOperator` are omitted.
 */
export interface Query extends Pick<Operation, "content">, Partial<Caller> {}

/** Creates the argument of the `read` directive from an operation and its authenticated caller. */
export const toQuery = ({ content }: Pick<Operation, "content">, call: CallerFields): Query => ({
  content,
  ...toCaller(call)
})

/**
 * Validates an encoded operation. It is invalid if it is malformed, contains a field or enum value
 * that this node does not know, or is rejected by the state machine's `validate` function.
 *
 * @param stateMachine supplies the operation's schema and the `validate` function
 * @param operation the encoded operation
 * @param reads true if the operation was submitted as read-only; false by default
 * @returns an error message to reject the operation, or `undefined` to accept it
 */
export const validateOperation = <Op extends DescMessage>(
  { operation, validate }: OperationValidator<Op>,
  { content }: Pick<Operation, "content">,
  reads = false
): string | undefined => {
  const decoded = decode(operation, content)
  return typeof decoded === "string" ? formatInvalid(decoded) : validate?.(decoded, reads)
}

/** Returns the operation, or a description of what this node cannot interpret. */
const decode = <Op extends DescMessage>(
  schema: Op,
  content: Uint8Array
): MessageShape<Op> | string => {
  try {
    return findUnknown(schema, content) ?? (getCodec(schema).decode(content) as MessageShape<Op>)
  } catch (error) {
    return `malformed bytes (${getErrorMessage(error)})`
  }
}

const formatUninterpretable = (problem: string): string =>
  `cannot interpret a committed operation: ${problem}; upgrade this replica and restart it`
