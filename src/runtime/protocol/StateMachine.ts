/**
 * An application is what a group replicates: a state machine, which does the same at every node.
 * Paxos, PBFT and Heterogeneous Paxos each run any of them.
 */
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf"
import {
  type Batch,
  BatchSchema,
  type Command,
  CommandSchema,
  type Operation,
  type Result
} from "../../../gen/quorate/v1/application_pb.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallId } from "../../server/types/directive.ts"
import type { Gauges } from "../../server/types/protocol.ts"
import { OperationRejectedError } from "../../server/types/rejection.ts"
import { exceedsStateLimit, formatStateFull } from "../../state/stateLimit.ts"
import { isMadeOfTables } from "../../state/Table.ts"
import { takePrefix } from "./batchPrefix.ts"
import { getCodec } from "./codec.ts"
import type { ClientCall } from "./context.ts"
import { findUnknown, listFieldIds } from "./knownFields.ts"
import type { ReadOnly } from "./stateful.ts"

export { OperationRejectedError }

/** `Op`, `Res`: the messages of operations and results. */
export interface StateMachine<State, Op extends DescMessage, Res extends DescMessage> {
  /**
   * The message type of operations. An operation with a field or enum value that this type does not
   * define is rejected. Never remove a field, because a restarted node executes its log again.
   */
  readonly operation: Op
  readonly result: Res
  /** Creates the initial state, which must be plain data. */
  readonly initial: () => State
  /**
   * Enables tentative execution: PBFT executes an operation as soon as it is prepared, which saves
   * one message delay, and rolls it back if a different operation commits. The state must be a
   * `Table` or an object of tables. `apply` must have no side effects, because it can see
   * operations that never commit. Paxos and Heterogeneous Paxos ignore this option.
   *
   * @defaultValue false
   * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 5.1
   */
  readonly tentative?: boolean
  /**
   * Tells what is wrong with an operation, which then fails with that text, and does not
   * run. It depends on the operation alone. `reads`: the operation must change nothing.
   */
  readonly validate?: (operation: MessageShape<Op>, reads: boolean) => string | undefined
  /**
   * Tells which version of the rules holds at a time, if they ever change: 1, 2, 3 … The nodes of a
   * Byzantine group run an operation only if a quorum has the same version for its time. So update
   * them before.
   */
  readonly version?: (timeMs: number) => number
  /**
   * Executes a committed operation and changes the state in place. It must be deterministic, and a
   * throw halts the node. Unless {@link tentative} is set, it sees an operation only once a power
   * failure can no longer undo it. A restarted node executes its log again, so side effects can
   * repeat. To fail only the call, throw a {@link OperationRejectedError} before changing the
   * state.
   */
  readonly apply: (
    state: State,
    operation: MessageShape<Op>,
    about: OperationContext
  ) => MessageInitShape<Res>
  /**
   * Answers an operation that changes nothing. `undefined`: it cannot be answered yet, and runs
   * again when the state has changed.
   */
  readonly read: (
    state: ReadOnly<State>,
    operation: MessageShape<Op>,
    by: Caller
  ) => MessageInitShape<Res> | undefined
  /**
   * Returns the data that Paxos replicas compare at checkpoints. Define it if correct replicas can
   * represent the same state differently, for example because the state contains a cache.
   *
   * @defaultValue the whole state
   */
  readonly comparable?: (state: State) => unknown
  /**
   * Tells an operator what the state has: numbers by the names of their metrics, such as
   * `shop_open_orders`. It runs when somebody reads the metrics, and changes nothing.
   */
  readonly gauges?: (state: ReadOnly<State>) => Gauges
  /**
   * Returns the size of the state in bytes. The node exports the size as a metric, and logs a
   * warning at 80% of {@link OperationContext.stateBytesMax}. It must be deterministic, and should
   * take constant time.
   */
  readonly size?: (state: ReadOnly<State>) => number
  /**
   * Returns the bytes that an operation would add to {@link size}, or at most 0 if it adds nothing.
   * An operation that would grow the state beyond {@link OperationContext.stateBytesMax} fails with
   * the code `formatInvalid` at every replica, and `apply` is not called. It must be deterministic.
   *
   * @defaultValue none, in which case `apply` itself must enforce the limit
   */
  readonly growth?: (state: ReadOnly<State>, operation: MessageShape<Op>) => number
  /**
   * The group has lost its state, and goes on from a copy that may lack the last operations. So
   * numbers that clients know must not stand for something else from now on. Changes the state in
   * place.
   * @param name a new one each time, in hexadecimal
   */
  readonly onRecovered?: (state: State, name: string) => void
}

/** The part of an application that looks at operations before they run. */
export type OperationValidator<Op extends DescMessage> = Pick<
  StateMachine<never, Op, never>,
  "operation" | "validate"
>
/** The part that tells when its rules change. */
export type VersionSchedule = Pick<StateMachine<never, never, never>, "version">

/** Who has made a call. */
export interface Caller {
  /**
   * The public key that the client has proven: it signed the operation, or in a crash group its
   * link has that key. Empty: it has proven none, for example because links are plaintext.
   */
  readonly clientKey: Uint8Array
  /**
   * The group file lists that key under `operators`, or a member has it. Never true for `apply` in
   * a Byzantine group, where the leader alone would say so.
   */
  readonly operator: boolean
}

/** All that a node knows of an operation. It is the same at every node. */
export interface OperationContext extends Caller {
  /** Names the call, for ever. */
  readonly call: string
  /**
   * Milliseconds since 1970. A leader can be wrong by ten seconds, so the time may go back by as
   * much when another one leads.
   */
  readonly timeMs: number
  /** The version of the rules at this time. 0 in a crash group. */
  readonly version: number
  /** Bytes that the state may have, as the group file says. Refuse operations that need more. */
  readonly stateBytesMax: number
}

/** The version of the rules at a time. 0: they never change. */
export const getVersionAt = ({ version }: VersionSchedule, timeMs: number): number =>
  version?.(timeMs) ?? 0

class CommandContext implements OperationContext {
  readonly clientKey: Uint8Array
  readonly operator: boolean
  readonly timeMs: number
  readonly version: number
  readonly stateBytesMax: number
  private readonly named: { readonly key: string } | undefined

  constructor(
    { clientKey, operator, timeMs, version }: Command,
    named: { readonly key: string } | undefined,
    stateBytesMax: number
  ) {
    this.clientKey = clientKey
    this.operator = operator
    this.timeMs = timeMs
    this.version = version
    this.stateBytesMax = stateBytesMax
    this.named = named
  }
  /** Few applications read it, and it costs more than a small operation. */
  get call(): string {
    return this.named?.key ?? ""
  }
}

/**
 * Converts an application to the form in which a protocol declares it. The protocol must commit
 * only operations that a correct node has checked with {@link validateOperation}, because a node
 * halts if it cannot interpret a committed operation.
 *
 * @throws TypeError if `tentative` is set for a state that cannot be rolled back, or if `growth` is
 * defined without `size`
 */
export const toSpec = <State, Op extends DescMessage, Res extends DescMessage>(
  application: StateMachine<State, Op, Res>
) => {
  const { operation, result, initial, apply, read, gauges, size, onRecovered, comparable } =
    application
  const { tentative = false, growth } = application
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
      {
        call,
        stateBytesMax
      }: {
        readonly call: { readonly key: string } | undefined
        readonly stateBytesMax: number
      }
    ) => {
      if (command.rejection !== "") throw new OperationRejectedError(command.rejection)
      const decoded = decode(operation, command.content)
      if (typeof decoded === "string") throw new Error(formatUninterpretable(decoded))
      if (growth !== undefined) {
        const before = state as ReadOnly<State>
        const [bytes, added] = [size!(before), growth(before, decoded)]
        if (exceedsStateLimit(bytes, added, stateBytesMax))
          throw new OperationRejectedError(formatStateFull(bytes + added, stateBytesMax))
      }
      const about = new CommandContext(command, call, stateBytesMax)
      return { content: encode(apply(state, decoded, about)) }
    },
    read: (state: ReadOnly<State>, { content, clientKey = NO_BYTES, operator = false }: Query) => {
      const decoded = decode(operation, content)
      if (typeof decoded === "string") throw new OperationRejectedError(formatInvalid(decoded))
      const found = read(state, decoded, { clientKey, operator })
      return found && { content: encode(found) }
    },
    gauges,
    ...(size && { size }),
    ...(comparable && { comparable }),
    reconfigurable: true,
    ...(onRecovered && { onRecovered })
  }
}

/** An operation that changes nothing, as the directive `read` takes it. Default: nobody asks. */
export interface Query extends Pick<Operation, "content">, Partial<Caller> {}

/** Makes a query of a call. It tells who asks, as the client's link has proven. */
export const toQuery = ({ content }: Pick<Operation, "content">, call: CallerFields): Query => ({
  content,
  ...toCaller(call)
})

type CallerFields = Pick<ClientCall, "clientKey" | "isOperator">
/** Where links prove no key, an operator is nobody in particular. */
const toCaller = ({ clientKey, isOperator }: CallerFields): Caller => ({
  clientKey,
  operator: isOperator === true && clientKey.length > 0
})

/**
 * Returns the reason to reject an operation: it is malformed, it contains a field or enum value
 * that this node does not know, or the application's `validate` objects to it.
 */
export const validateOperation = <Op extends DescMessage>(
  { operation, validate }: OperationValidator<Op>,
  { content }: Pick<Operation, "content">,
  reads = false
): string | undefined => {
  const decoded = decode(operation, content)
  return typeof decoded === "string" ? formatInvalid(decoded) : validate?.(decoded, reads)
}

/** Returns IDs of the fields and enum values that this node knows, for other nodes to compare. */
export const getFieldIds = <Op extends DescMessage>({
  operation
}: OperationValidator<Op>): Array<number> => listFieldIds(operation)

/**
 * Returns the reason to reject an operation that uses a field which another node does not know.
 *
 * @param lacking for each node, the IDs from {@link getFieldIds} that it lacks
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

/** The error with which a replica halts if its state differs from the state of other nodes. */
export const formatDivergence = (slot: number, others: ReadonlyArray<NodeId>): string =>
  `replica state diverged: its digest after slot ${slot} differs from that of nodes ` +
  `[${others.join(", ")}]; make the state machine deterministic and identical on every replica, ` +
  "then replace the replicas whose state is wrong"

/** At least the bytes that the operation takes in a batch. */
const getBatchedSize = ({ content }: Pick<Operation, "content">): number => content.length + 128

/** True if the operation fits a batch of so many bytes. A leader could propose nothing after it. */
export const fitsBatch = (operation: Pick<Operation, "content">, bytes: number): boolean =>
  getBatchedSize(operation) <= bytes

/**
 * Makes an encoded `quorate.v1.Batch` of the first of these calls, as many as there is room for.
 * @param reject returns a reason if the replicas should reject an operation instead of executing it
 * @returns `last`: the number of the last one
 */
export const takeBatch = (
  calls: Iterable<{
    readonly number: number
    readonly call: CallId & CallerFields
    readonly message: Pick<Operation, "content">
  }>,
  room: { readonly bytes: number; readonly most: number },
  timeMs: number,
  reject?: (operation: Pick<Operation, "content">) => string | undefined
) => {
  const first = takePrefix(
    calls,
    room,
    ({ message }) => getBatchedSize(message) + (reject?.(message)?.length ?? 0)
  )
  const entries = first.map(({ call, message }) => {
    const rejection = reject?.(message)
    // The client's own bytes may set what only the group decides.
    const command =
      rejection === undefined
        ? { content: message.content, timeMs, ...toCaller(call) }
        : { rejection }
    return { call, command: getCodec(CommandSchema).encode(command) }
  })
  return { batch: getCodec(BatchSchema).encode({ entries }), last: first.at(-1)?.number ?? 0 }
}

/** A leader fills so many slots at once, or more if they take longer than `SLOT_MS`. */
const PIPELINE_DEPTH = 2
const PIPELINE_DEPTH_MAX = 8
const SLOT_MS = 20

/**
 * True if a leader should propose the calls that wait. With few slots under way more calls share
 * one, which costs less for each. But members far from each other need long for a slot, so there
 * the next ones do not wait for it. A leader looks again when anything arrives.
 * @param underWay slots that were proposed, and have not run
 * @param proposedMs the time of the last proposal
 */
export const shouldPropose = (underWay: number, proposedMs: number, nowMs: number): boolean =>
  underWay < PIPELINE_DEPTH || (underWay < PIPELINE_DEPTH_MAX && nowMs >= proposedMs + SLOT_MS)

/** Returns what the directive `apply` takes for a batch. */
export const decodeBatch = (batch: Uint8Array) =>
  (getCodec(BatchSchema).decode(batch) as Batch).entries

/** Makes the message that a client sends. */
export const encodeOperation = <Op extends DescMessage>(
  { operation }: Pick<StateMachine<never, Op, never>, "operation">,
  init: MessageInitShape<Op>
) => ({ content: getCodec(operation).encode(init) })

/** Decodes the message that a client gets. */
export const decodeResult = <Res extends DescMessage>(
  { result }: Pick<StateMachine<never, never, Res>, "result">,
  { content }: Pick<Result, "content">
): MessageShape<Res> => getCodec(result).decode(content) as MessageShape<Res>
