/**
 * Building blocks for Byzantine consensus protocols that order batches of signed requests. For each
 * slot, the leader proposes a batch with a timestamp, and all nodes execute the same commands.
 */

import type { DescMessage, MessageShape } from "@bufbuild/protobuf"
import type { Command, Operation } from "../../gen/quorate/v1/application_pb.ts"
import { sha256 } from "../base/sha256.ts"
import { getCodec } from "../protocol/codec.ts"
import type { StateMachine } from "../protocol/StateMachine.ts"
import type { Verified } from "../protocol/verified.ts"
import type { CallId } from "../server/engine/types/directive.ts"
import { SIGNATURE_BYTES_MAX } from "../wire/merkleBatch.ts"
import { decodeLane, isStopSignSession } from "../wire/messages/laneKey.ts"
import type { SignedRequest } from "../wire/messages/signedMessage.ts"
import { takePrefix } from "./batchPrefix.ts"

/** The value that a leader proposes for one slot. */
export interface Batch {
  /** The signed client requests, in execution order. */
  readonly requests: ReadonlyArray<Verified<SignedRequest>>
  /** The leader's timestamp, in milliseconds since the Unix epoch. */
  readonly timeMs: number
}

/**
 * A batch or a block in the form in which a protocol should store it.
 * @inline
 */
type Packed = {
  /** The deterministic Protobuf encoding. */
  readonly bytes: Uint8Array
  /** The SHA-256 digest of `bytes`. */
  readonly digest: Uint8Array
}

const packedMessages = new WeakMap<object, Packed>()

/**
 * Encodes and hashes a batch or a block. Store the bytes instead of the message, because each
 * decoded request consists of several objects that the garbage collector would have to copy.
 *
 * @param schema the message's type
 * @param message must not be mutated afterward, because the result is cached
 */
export const pack = <Schema extends DescMessage>(
  schema: Schema,
  message: MessageShape<Schema>
): Packed => {
  let packed = packedMessages.get(message)
  if (packed === undefined) {
    const bytes = getCodec(schema).encode(message)
    packed = { bytes, digest: sha256(bytes) }
    packedMessages.set(message, packed)
  }
  return packed
}

/**
 * Decodes the bytes from {@link pack}. If this node packed them, pass the result to
 * `Proof.assumeVerified`. For bytes from a peer, use `Proof.verify` instead.
 *
 * @throws Error if the bytes are malformed
 */
export const unpack = <Schema extends DescMessage>(
  schema: Schema,
  bytes: Uint8Array
): MessageShape<Schema> => getCodec(schema).decode(bytes) as MessageShape<Schema>

/**
 * An upper bound on the bytes that each request occupies in a batch in addition to its body. Most
 * of this overhead is the signature, at up to 321 bytes.
 */
export const REQUEST_OVERHEAD_BYTES = 449

/** Only a stop sign, which several members sign, can exceed `SIGNATURE_BYTES_MAX`. */
const getBatchedSize = ({ body, signature }: SignedRequest): number =>
  body.length + REQUEST_OVERHEAD_BYTES + Math.max(0, signature.length - SIGNATURE_BYTES_MAX)

/**
 * Validates a signed request before it is proposed. A request that cannot fit in any batch is
 * rejected, because it would block all later requests.
 *
 * @param stateMachine the state machine, whose `validate` checks each operation
 * @param call the decoded operation and its signed form
 * @param bytes the maximum size of a batch
 * @returns an error message to reject the request, or `undefined` to accept it
 */
export const validateRequest = (
  stateMachine: StateMachine,
  call: { readonly message: Pick<Operation, "content">; readonly proof: SignedRequest },
  bytes: number
): string | undefined =>
  getBatchedSize(call.proof) <= bytes
    ? stateMachine.validate(call.message)
    : `operation is too large to fit in a message: ${call.message.content.length} bytes`

/**
 * Selects the longest prefix of the pending calls that fits in a batch. The first call is always
 * included, so reject oversized requests with {@link validateRequest}.
 *
 * @param calls the pending calls, typically from `calls.after`
 * @param room the maximum size of the batch in bytes, and the maximum number of operations
 * @param undecided earlier batches that may still be decided, whose calls are skipped
 * @returns `{ requests, taken }`, where `taken` are the calls in the batch, and `requests` are
 * their signed requests
 */
export const takeBatch = <Call extends { readonly proof: Verified<SignedRequest> }>(
  calls: Iterable<Call>,
  room: { readonly bytes: number; readonly countMax: number },
  undecided?: Iterable<Batch>
) => {
  const fresh = undecided === undefined ? calls : excludeProposed(calls, undecided)
  const taken = takePrefix(fresh, room, ({ proof }) => getBatchedSize(proof))
  return { requests: taken.map(({ proof }) => proof), taken }
}

const toCallKey = ({ session, index }: SignedRequest): string => `${decodeLane(session)}${index}`

function* excludeProposed<Call extends { readonly proof: SignedRequest }>(
  calls: Iterable<Call>,
  batches: Iterable<Batch>
): Generator<Call> {
  const proposed = new Set([...batches].flatMap(({ requests }) => requests.map(toCallKey)))
  for (const call of calls) if (!proposed.has(toCallKey(call.proof))) yield call
}

/**
 * Returns true if a proposed batch has at most `countMax` requests and a finite timestamp. Call it
 * from the `isValid` function of the phase that proposes batches. A node must sometimes skip
 * {@link isWithinClockSkew} to preserve liveness, and would then adopt `NaN` as cluster time.
 */
export const isWellFormed = ({ requests, timeMs }: Batch, countMax: number): boolean =>
  requests.length <= countMax && Math.abs(timeMs) <= TIME_MS_MAX
/** Far enough below the last valid `Date` that the time can run on. */
const TIME_MS_MAX = 2 ** 52

/**
 * Converts a decided batch to the commands that the `apply` directive accepts.
 *
 * @param batch the decided batch, whose timestamp every command receives
 * @param read decodes a signed request, typically with `Proof.readRequest`. A request is skipped if
 * `read` returns `undefined`. All nodes must skip the same requests, so it must be deterministic.
 */
export const toCommands = (
  { requests, timeMs }: Batch,
  read: (
    signed: Verified<SignedRequest>
  ) => { readonly call: CallId; readonly message: Pick<Operation, "content"> } | undefined
): Array<{ readonly call: CallId; readonly command: Omit<Command, "$typeName" | "rejection"> }> => {
  const commands = []
  for (const signed of requests) {
    const request = read(signed)
    if (request === undefined) continue
    const { clientKey } = signed
    const { content } = request.message
    const command = { content, clientKey, timeMs, isOperator: false }
    commands.push({ call: request.call, command })
  }
  return commands
}

/**
 * Returns true if the state machine can interpret every command. Check a proposal with it before
 * voting, because a Byzantine leader could otherwise commit an operation that halts correct nodes.
 *
 * @param stateMachine the state machine, whose `validate` checks each operation
 * @param commands the result of {@link toCommands}
 */
export const isValid = (
  stateMachine: StateMachine,
  commands: ReadonlyArray<{
    readonly call: Pick<CallId, "session">
    readonly command: Pick<Operation, "content">
  }>
): boolean =>
  commands.every(
    // A stop sign contains no operation to validate.
    ({ call, command }) =>
      isStopSignSession(decodeLane(call.session)) || stateMachine.validate(command) === undefined
  )

/**
 * A reference point that relates cluster time to this node's clock.
 * @inline
 */
interface ClusterTime {
  /** The timestamp of a decided batch, in milliseconds since the Unix epoch. */
  readonly timeMs: number
  /**
   * The local clock when this node recorded that timestamp, in milliseconds since the Unix epoch.
   */
  readonly atMs: number
}

/**
 * Estimates cluster time: the recorded timestamp plus the local time that has elapsed since.
 *
 * @param time the last reference point, or `undefined` before the first batch
 * @param nowMs the local clock, in milliseconds since the Unix epoch
 * @returns milliseconds since the Unix epoch; `nowMs` if `time` is `undefined`
 */
export const estimateTime = (time: ClusterTime | undefined, nowMs: number): number =>
  time === undefined ? nowMs : time.timeMs + nowMs - time.atMs

/** Allows for the error in a leader's clock, plus the message delays in a busy group. */
const CLOCK_SKEW_MS_MAX = 10_000

/**
 * Returns true if a batch's timestamp is within 10 seconds of {@link estimateTime}. Check a
 * proposal with it to limit how far a Byzantine leader can move cluster time.
 *
 * @param time the last reference point, or `undefined` before the first batch
 * @param batch the proposed batch
 * @param nowMs the local clock, in milliseconds since the Unix epoch
 */
export const isWithinClockSkew = (
  time: ClusterTime | undefined,
  { timeMs }: Pick<Batch, "timeMs">,
  nowMs: number
): boolean => Math.abs(timeMs - estimateTime(time, nowMs)) <= CLOCK_SKEW_MS_MAX
