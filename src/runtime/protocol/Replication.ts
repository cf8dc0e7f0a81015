/**
 * Building blocks for a consensus protocol that replicates any `StateMachine`: operation
 * validation, batching and pipelining. Applications that only use a protocol do not need them.
 */
import type { DescMessage, MessageShape } from "@bufbuild/protobuf"
import {
  type Batch,
  BatchSchema,
  type Command,
  CommandSchema,
  InlineBatchSchema,
  type Operation
} from "../../../gen/quorate/v1/application_pb.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallId } from "../../server/engine/types/directive.ts"
import { OperationRejectedError } from "../../server/engine/types/operationRejectedError.ts"
import { exceedsStateLimit, formatStateFull } from "../../state/stateLimit.ts"
import { isMadeOfTables } from "../../state/Table.ts"
import { takePrefix } from "./batchPrefix.ts"
import { getCodec } from "./codec.ts"
import type { IncomingCall } from "./context.ts"
import { findUnknown, listFieldIds } from "./knownFields.ts"
import type { Caller, OperationContext, StateMachine } from "./StateMachine.ts"
import type { ReadOnly } from "./stateful.ts"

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

type CallerFields = Pick<IncomingCall, "clientKey" | "isOperator">
/**
 * Returns the caller as the state machine sees it. On a plaintext connection, handlers see every
 * client as an operator without a key. The state machine's `isOperator` must be true only for an
 * authenticated operator, so it also requires a key.
 */
const toCaller = ({ clientKey, isOperator }: CallerFields): Caller => ({
  clientKey,
  isOperator: isOperator === true && clientKey.length > 0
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

/**
 * Returns IDs for the operation fields and enum values that this node knows. Nodes exchange them
 * during a rolling upgrade; see {@link checkPeerSupport}.
 */
export const getFieldIds = <Op extends DescMessage>({
  operation
}: OperationValidator<Op>): Array<number> => listFieldIds(operation)

/**
 * Checks that every node can interpret an operation, so that committing it during a rolling upgrade
 * cannot halt a node that is running an older version.
 *
 * @param stateMachine supplies the operation's schema
 * @param operation the encoded operation
 * @param lacking for each other node, the IDs from this node's {@link getFieldIds} that the other
 * node does not know
 * @returns an error message to reject the operation, or `undefined` to accept it
 */
export const checkPeerSupport = <Op extends DescMessage>(
  { operation }: OperationValidator<Op>,
  { content }: Pick<Operation, "content">,
  lacking: ReadonlyMap<NodeId, ReadonlySet<number>>
): string | undefined => {
  for (const [node, ids] of lacking) {
    const unknown = findUnknown(operation, content, ids)
    if (unknown !== undefined) return formatInvalid(`${unknown} on node ${node}`)
  }
  return undefined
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

const formatInvalid = (problem: string): string =>
  `invalid operation: ${problem}; upgrade every replica before using a new field`

const formatUninterpretable = (problem: string): string =>
  `cannot interpret a committed operation: ${problem}; upgrade this replica and restart it`

/**
 * Formats the message with which a replica halts when its state has diverged.
 *
 * @param slot the slot after which the state digests were compared
 * @param others the nodes whose digest differs from this replica's digest
 */
export const formatDivergence = (slot: number, others: ReadonlyArray<NodeId>): string =>
  `replica state diverged: its digest after slot ${slot} differs from that of nodes ` +
  `[${others.join(", ")}]; make the state machine deterministic and identical on every replica, ` +
  "then replace the replicas whose state is wrong"

/** Returns an upper bound on the bytes that the operation occupies in a batch. */
const getBatchedSize = ({ content }: Pick<Operation, "content">): number => content.length + 128

/**
 * Returns true if the operation fits in a batch of at most `bytes` bytes. Reject an operation that
 * does not fit, because it would block all later operations.
 */
export const fitsBatch = (operation: Pick<Operation, "content">, bytes: number): boolean =>
  getBatchedSize(operation) <= bytes

/**
 * Encodes the longest prefix of the pending calls that fits in a batch, for a crash-tolerant
 * protocol. The first call is always included, so check its size with {@link fitsBatch}.
 *
 * @param calls the pending calls, in arrival order
 * @param room the maximum size of the batch in bytes, and the maximum number of operations
 * @param timeMs the timestamp of the commands, in milliseconds since the Unix epoch
 * @param reject returns a reason if the replicas should reject an operation instead of executing it
 * @returns `{ batch, last }`, where `batch` is an encoded `quorate.v1.Batch` and `last` is the
 * `number` of its last call, or 0 if the batch is empty. Do not modify `batch`, because messages
 * that contain it may share its memory.
 */
export const takeBatch = (
  calls: Iterable<{
    readonly number: number
    readonly call: CallId & CallerFields
    readonly message: Pick<Operation, "content">
  }>,
  room: { readonly bytes: number; readonly countMax: number },
  timeMs: number,
  reject?: (operation: Pick<Operation, "content">) => string | undefined
) => {
  const prefix = takePrefix(
    calls,
    room,
    ({ message }) => getBatchedSize(message) + (reject?.(message)?.length ?? 0)
  )
  const entries = prefix.map(({ call, message }) => {
    const rejection = reject?.(message)
    // Build a new command, so that a client cannot supply its own timestamp or identity.
    const command =
      rejection === undefined
        ? { content: message.content, timeMs, ...toCaller(call) }
        : { rejection }
    return { call, command }
  })
  const batch = getCodec(InlineBatchSchema).encode({ entries })
  return { batch, last: prefix.at(-1)?.number ?? 0 }
}

/** The number of slots in flight that is always allowed. See {@link shouldPropose}. */
const PIPELINE_DEPTH = 2
const PIPELINE_DEPTH_MAX = 8
const SLOT_MS = 20

/**
 * Returns true if a leader should propose its pending calls now, in a new slot of the log.
 *
 * Normally only two slots may be in flight, so calls that arrive in the meantime accumulate into a
 * large batch. When slots commit slowly, as over a WAN, that wait would add too much latency. The
 * leader may therefore propose another slot every 20 ms, up to eight in flight.
 *
 * @param underWay the number of slots that have been proposed but not applied
 * @param proposedMs the time of the last proposal, in milliseconds
 * @param nowMs the current time on the same clock
 */
export const shouldPropose = (underWay: number, proposedMs: number, nowMs: number): boolean =>
  underWay < PIPELINE_DEPTH || (underWay < PIPELINE_DEPTH_MAX && nowMs >= proposedMs + SLOT_MS)

/**
 * Decodes a batch from {@link takeBatch} into the commands that the `apply` directive accepts.
 *
 * @throws Error if the bytes are not a valid `quorate.v1.Batch`
 */
export const decodeBatch = (batch: Uint8Array) =>
  (getCodec(BatchSchema).decode(batch) as Batch).entries
