/** Batches of commands, which a state machine's lane decides, and the IDs of their calls. */
import { bytesEqual } from "../../../base/bytes.ts"
import {
  COUNT_MAX,
  decodeLane,
  encodeLane,
  formatLane,
  isStopSignSession,
  type LaneKey,
  SESSION_BYTES
} from "../../../wire/messages/laneKey.ts"
import type { CallId } from "./directive.ts"

/** An encoded command, and the call that receives its result. */
export interface EncodedCommand {
  readonly command: Uint8Array
  readonly call?: ParsedCallId
}
/** The commands decided at one index. An empty batch is a no-op that fills a gap in the log. */
export type Batch = ReadonlyArray<EncodedCommand>

/** A validated {@link CallId}. The original may come from an untrusted peer's message. */
export interface ParsedCallId {
  readonly session: LaneKey
  readonly index: number
  readonly method: string
}

export const parseCallId = (call: CallId | undefined): ParsedCallId | undefined =>
  isCallId(call)
    ? { session: decodeLane(call.session), index: call.index, method: call.method }
    : undefined

const isCallId = (call: CallId | undefined): call is CallId =>
  call?.session instanceof Uint8Array &&
  call.session.length === SESSION_BYTES &&
  Number.isSafeInteger(call.index) &&
  call.index >= 1 &&
  call.index < COUNT_MAX &&
  typeof call.method === "string"

export const isStopSign = ({ call }: EncodedCommand): boolean =>
  call !== undefined && isStopSignSession(call.session)

export const batchesEqual = (a: Batch, b: Batch): boolean =>
  a === b || (a.length === b.length && a.every((item, at) => itemsEqual(item, b[at]!)))

const itemsEqual = (a: EncodedCommand, b: EncodedCommand): boolean =>
  bytesEqual(a.command, b.command) &&
  a.call?.index === b.call?.index &&
  a.call?.method === b.call?.method &&
  a.call?.session === b.call?.session

/**
 * Returns the local name of the method that the client called. The name is empty if the request has
 * not arrived and the phase does not reply to exactly one method.
 */
export const getCalledMethod = (
  instance: {
    readonly call: { readonly method: { readonly spec: { readonly name: string } } } | undefined
  },
  replies: ReadonlyArray<string>
): string => instance.call?.method.spec.name ?? (replies.length === 1 ? replies[0]! : "")

/** A call's ID as handlers see it. It can be assigned to a `quorate.v1.CallId` message field. */
export class CallView implements CallId {
  readonly index: number
  readonly method: string
  private readonly lane: LaneKey

  constructor(session: LaneKey, index: number, method: string) {
    this.lane = session
    this.index = index
    this.method = method
  }
  get session(): Uint8Array {
    return encodeLane(this.lane)
  }
  /** A string that identifies the call, and is the same on every node. */
  get key(): string {
    return `${formatLane(this.lane)}/${this.index}`
  }
}
