/**
 * Executes the calls of a replicated service.
 *
 * Invariants:
 * - Whatever a method does, its call has the same outcome on every replica, and the node goes on.
 *   The exception is a method that exhausts its machine's stack or memory.
 * - A call that has failed in its method is a `FailedResult`, so that it fails in every replay.
 * - The calls of a bundle execute as if they were consecutive commands.
 */

import { Code, ConnectError } from "@connectrpc/connect"
import type { Command } from "../../../gen/quorate/v1/application_pb.ts"
import { Backup, type BackupChunkId, type BackupId } from "../../../gen/quorate/v1/backup_pb.ts"
import { HEAP_BYTES_MAX } from "../../base/buffers.ts"
import { bytesEqual, concatBytes } from "../../base/bytes.ts"
import { mark } from "../../base/coverageMark.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { isError, isThenable } from "../../base/realm.ts"
import { BundleResult, FailedResult } from "../../server/engine/replication/executionLog.ts"
import type { ApplyContext } from "../../server/engine/types/protocol.ts"
import { getCodec } from "../codec.ts"
import { formatInvalid } from "../knownFields.ts"
import { dropIdleBackup, fetchBackup, markBackup, prepareBackup } from "./backup.ts"
import { decodeBundle, encodeBundle, PART_OVERHEAD_BYTES } from "./bundles.ts"
import type { Caller, Query } from "./definition.ts"
import { encodeError, encodeOutcome, formatMethod, isRead } from "./encoding.ts"
import { ageOutcomes, hasRoomForOutcome, KeyedCall, mustAgeOutcomes } from "./idempotency.ts"
import type { MethodTable, ParsedCall } from "./methods.ts"
import type { State } from "./state.ts"
import { expireEntries, isDue, Transaction } from "./transaction.ts"

export type CommandContext = ApplyContext<{ readonly key: string }>
/** The context of one call, which may be a part of a bundle. */
interface PartContext {
  readonly command: Command
  readonly context: CommandContext
  /** The call's position in its bundle, or 0. */
  readonly part: number
  /** The room for the call's outcome. */
  readonly bytesMax: number
}
interface Result {
  readonly content: Uint8Array
}

export class Executor {
  private readonly methods: MethodTable
  private readonly size: ((state: any) => number) | undefined

  /** @param size the application's own measure of its state, if it has one */
  constructor(methods: MethodTable, size: ((state: any) => number) | undefined) {
    this.methods = methods
    this.size = size
  }

  getSize(state: Readonly<State>): number {
    return state["~bytes"] + (this.size?.(state) ?? 0)
  }

  begin(state: State): Transaction {
    return new Transaction(state, this.size === undefined)
  }

  /** Executes an ordered call, or a bundle of them. */
  apply(state: State, command: Command, context: CommandContext): Result {
    if (command.rejection !== "") return reject(command.rejection, Code.InvalidArgument)
    const parts = decodeBundle(command.content)
    const bytesMax = Math.floor(context.bodyBytesMax / (parts?.length ?? 1)) - PART_OVERHEAD_BYTES
    if (parts === undefined)
      return this.applyCall(state, command.content, { command, context, part: 0, bytesMax })
    mark("feature: bundles")
    const results = parts.map((content, part) =>
      this.applyCall(state, content, { command, context, part, bytesMax })
    )
    return new BundleResult(encodeBundle(results.map(({ content }) => content)), results)
  }

  private applyCall(state: State, content: Uint8Array, at: PartContext): Result {
    const { timeMs } = at.command
    const call = this.methods.parse(content)
    if (typeof call === "string") throw new Error(formatUninterpretable(call))
    // The decoder copies the fields of a small message.
    if (content.length > HEAP_BYTES_MAX) copyBytes(call.request)
    dropIdleBackup(state, timeMs)
    if (isDue(state, timeMs) || mustAgeOutcomes(state, timeMs))
      this.begin(state).run(() => {
        expireEntries(state, timeMs)
        ageOutcomes(state, timeMs, at.context.stateBytesMax - this.getSize(state))
      })
    return call.invocation.idempotencyKey === "" || isRead(call.desc)
      ? this.execute(state, call, at)
      : this.executeOnce(state, call, at)
  }

  private executeOnce(state: State, call: ParsedCall, at: PartContext) {
    const { command, context, part, bytesMax } = at
    const keyed = new KeyedCall(command.clientKey, call.invocation)
    const content = keyed.findOutcome(state)
    if (content === "conflict")
      return reject("the idempotency key was used for a different request", Code.InvalidArgument)
    if (content !== undefined) return { content: content.length <= bytesMax ? content : UNFIT }
    const pastFailure = context.getPastFailure?.(part)
    const isRefused =
      pastFailure === undefined
        ? !hasRoomForOutcome(state, context.stateBytesMax - this.getSize(state))
        : bytesEqual(pastFailure, NO_ROOM)
    if (isRefused) return new FailedResult(NO_ROOM, describe(call))
    const result = this.execute(state, call, at)
    this.begin(state).run(() => keyed.keepOutcome(state, result.content, command.timeMs))
    return result
  }

  private execute(state: State, call: ParsedCall, at: PartContext) {
    const { context, part, bytesMax } = at
    const pastFailure = context.getPastFailure?.(part)
    if (pastFailure !== undefined) return new FailedResult(pastFailure, describe(call))
    try {
      const transaction = this.begin(state)
      const caller = new MethodContext(transaction, call, at)
      const bytesBefore = this.getSize(state)
      const content = transaction.run(
        () => encodeResponse(call, invoke(state, call, caller, context), bytesMax),
        () => {
          // A write that does not grow the state is always allowed, so that clients can free space.
          const bytes = this.getSize(state)
          if (bytes > bytesBefore && bytes > context.stateBytesMax)
            throw new ConnectError(formatStateFull(bytes, context), Code.ResourceExhausted)
        }
      )
      this.recordWrite(state, call)
      return { content }
    } catch (thrown) {
      mark("P12: a write threw")
      return toFailure(call, thrown, bytesMax)
    }
  }

  /** Uses a separate transaction, so that even the first call of a method can free a full state. */
  private recordWrite(state: State, { desc, run }: ParsedCall): void {
    if (run === undefined || isRead(desc) || state["~writes"].has(desc.name)) return
    this.begin(state).run(() => state["~writes"].set(desc.name, 0))
  }

  /** Executes a read that is not ordered. Returns `undefined` if it has no response yet. */
  read(state: Readonly<State>, query: Query): Result | undefined {
    const call = this.methods.parse(query.content)
    if (typeof call === "string") return reject(formatInvalid(call), Code.InvalidArgument)
    const { desc, invocation } = call
    if (!isRead(desc)) return reject(`${formatMethod(desc)} is not a read`, Code.InvalidArgument)
    const { clientKey, isOperator } = query
    const caller = { clientKey, isOperator: isOperator && !invocation.isRelayed }
    let content: Uint8Array
    try {
      const response = invoke(state, call, caller, query)
      if (response === undefined) return undefined
      content = encodeResponse(call, response, Number.POSITIVE_INFINITY)
    } catch (thrown) {
      if (!(thrown instanceof ConnectError)) throw thrown
      content = encodeError(thrown)
    }
    const isOverdue = call.run !== undefined && isDue(state, query.nowMs)
    return { content: isOverdue ? concatBytes(content, IS_DUE) : content }
  }
}

/** A decoded `bytes` field is a view, so a method that stores it would retain the whole batch. */
const copyBytes = (message: object): void => {
  const fields = message as Record<string, unknown>
  for (const name in fields) {
    const value = fields[name]
    if (value instanceof Uint8Array) {
      if (value.length < value.buffer.byteLength) fields[name] = new Uint8Array(value)
    } else if (typeof value === "object" && value !== null) copyBytes(value)
  }
}

/** Protobuf merges concatenated messages. */
const IS_DUE = encodeOutcome({ isDue: true })

const invoke = (
  state: Readonly<State>,
  { desc, run, request }: ParsedCall,
  caller: Caller,
  source: CommandContext | Query
): object | undefined => {
  if (run !== undefined) return run(state, request, caller)
  if (desc === Backup.method.mark && "lane" in source)
    return markBackup(state, request as BackupId, caller, source)
  const query = "mayBackUp" in source ? source : undefined
  return desc === Backup.method.prepare
    ? prepareBackup(state, request as BackupId, query)
    : fetchBackup(state, request as BackupChunkId, query)
}

const encodeResponse = ({ desc }: ParsedCall, response: unknown, bytesMax: number): Uint8Array => {
  if (response === undefined && isRead(desc)) return encodeOutcome({ isPending: true })
  // A rejection that nobody handles would end the process.
  if (isThenable(response)) response.then(undefined, () => {})
  if (typeof response !== "object" || response === null || isThenable(response))
    throw new TypeError(`expected a response, but the method returned ${response}`)
  const { encode, measure } = getCodec(desc.output)
  const encoded = encode(response)
  try {
    if (encoded.length > UNMEASURED_BYTES_MAX) measure?.(encoded)
  } catch (error) {
    throw makeTooLargeError(getErrorMessage(error))
  }
  const content = encodeOutcome({ response: encoded })
  if (content.length > bytesMax)
    throw makeTooLargeError(`${content.length} bytes (limit: ${bytesMax})`)
  return content
}

/** A response of this size can neither have too many elements nor be nested too deeply. */
const UNMEASURED_BYTES_MAX = 128

const makeTooLargeError = (reason: string): ConnectError =>
  new ConnectError(`response is too large: ${reason}`, Code.ResourceExhausted)

/** The text of a bug stays in the node's log, because it can be secret and differ by runtime. */
const INTERNAL_ERROR = encodeOutcome({ code: Code.Internal, message: "internal error" })

const NO_ROOM = encodeOutcome({
  code: Code.ResourceExhausted,
  message: "too many recent calls have an idempotency key; retry later, or raise stateBytesMax"
})

/** A client bundles only calls whose outcomes fit, unless an upgrade has lowered their bound. */
const UNFIT = encodeOutcome({
  code: Code.Unknown,
  message: "the call has executed, but its outcome does not fit in a bundle"
})

const describe = ({ desc }: ParsedCall) => ({ name: formatMethod(desc), isRead: isRead(desc) })

const toFailure = (call: ParsedCall, thrown: unknown, bytesMax: number): FailedResult => {
  if (isExhaustion(thrown)) throw thrown
  if (!(thrown instanceof ConnectError))
    return new FailedResult(INTERNAL_ERROR, describe(call), { thrown })
  try {
    return new FailedResult(encodeError(thrown, bytesMax), describe(call))
  } catch (error) {
    return toFailure(call, error, bytesMax)
  }
}

/** The messages of V8 and JavaScriptCore. */
const EXHAUSTION =
  /^(Maximum call stack size exceeded\.?|Array buffer allocation failed|Out of memory)$/
const CAUSES_MAX = 8

/**
 * Returns true if an exception depends on the machine. The same recursion can overflow the stack of
 * a new process and succeed in one whose code is optimized, so the replicas would diverge.
 */
const isExhaustion = (thrown: unknown, causesLeft = CAUSES_MAX): boolean =>
  isError(thrown) &&
  ((thrown.name === "RangeError" && EXHAUSTION.test(thrown.message)) ||
    (causesLeft > 0 && isExhaustion(thrown.cause, causesLeft - 1)))

/** Fails a call before its method runs. */
const reject = (message: string, code: Code): Result => ({
  content: encodeOutcome({ code, message })
})

const formatStateFull = (bytes: number, { stateBytesMax }: CommandContext): string =>
  `state is full: the write would grow it to ${bytes} bytes (limit: ${stateBytesMax}); ` +
  "delete data or raise stateBytesMax"

const formatUninterpretable = (problem: string): string =>
  `cannot interpret a committed operation: ${problem}; upgrade this replica and restart it`

/** Implements `WriteContext`. Most methods use few of its fields, so the costly ones are lazy. */
class MethodContext implements Caller {
  readonly isOperator: boolean
  readonly timeMs: number
  readonly stateBytesMax: number
  readonly #transaction: Transaction
  readonly #at: PartContext

  constructor(transaction: Transaction, call: ParsedCall, at: PartContext) {
    this.isOperator = at.command.isOperator && !call.invocation.isRelayed
    this.timeMs = at.command.timeMs
    this.stateBytesMax = at.context.stateBytesMax
    this.#transaction = transaction
    this.#at = at
  }
  /** A copy, because a method may store it. */
  get clientKey(): Uint8Array {
    return new Uint8Array(this.#at.command.clientKey)
  }
  get call(): string {
    const { context, part } = this.#at
    return `${context.call?.key ?? ""}${part === 0 ? "" : `/${part}`}`
  }
  get setUntil(): Transaction["setUntil"] {
    return this.#transaction.setUntil.bind(this.#transaction)
  }
}
