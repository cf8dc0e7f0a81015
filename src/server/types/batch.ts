/** What is decided at an index of an application's lane. */
import { bytesEqual } from "../../base/bytes.ts"
import {
  COUNT_MAX,
  decodeLane,
  encodeLane,
  formatLane,
  type LaneKey,
  SESSION_BYTES
} from "../../wire/messages/laneKey.ts"
import type { CallId } from "./directive.ts"

/** One command of an index, and the call that its result answers. */
export interface EncodedCommand {
  readonly command: Uint8Array
  readonly call?: ParsedCallId
}
/** The commands decided at one index. Without items it only closes a hole. */
export type Batch = ReadonlyArray<EncodedCommand>

/** A valid {@link CallId} of a peer's message. */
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

export const batchesEqual = (a: Batch, b: Batch): boolean =>
  a === b || (a.length === b.length && a.every((item, at) => itemsEqual(item, b[at]!)))

const itemsEqual = (a: EncodedCommand, b: EncodedCommand): boolean =>
  bytesEqual(a.command, b.command) &&
  a.call?.index === b.call?.index &&
  a.call?.method === b.call?.method &&
  a.call?.session === b.call?.session

/** Local name of the called method. Empty where the phase can answer several and none is known. */
export const getCalledMethod = (
  at: {
    readonly call: { readonly method: { readonly spec: { readonly name: string } } } | undefined
  },
  replies: ReadonlyArray<string>
): string => at.call?.method.spec.name ?? (replies.length === 1 ? replies[0]! : "")

/** The name of a call for handlers. It can be put into a message as a `quorate.v1.CallId`. */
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
  /** The same string on every node. */
  get key(): string {
    return `${formatLane(this.lane)}/${this.index}`
  }
}
