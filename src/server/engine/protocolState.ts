/**
 * A protocol's state on one node, in a durable part and a volatile part.
 *
 * A restart rebuilds the state from the write-ahead log. If logged and unlogged updates could touch
 * the same field, replay would apply only some of them and build a state that never existed, such
 * as a timeout with all of its increases and none of its decreases.
 *
 * Invariants:
 * - The durable part is a function of the logged records. It is a separate object, and it is the
 *   only state that `evolve` and checkpoints receive.
 * - A volatile field changes only through `update`, and has its initial value after a restart.
 * - No field belongs to both parts, so handlers read both through one object.
 */
import { concatBytes } from "../../base/bytes.ts"
import { decodeState, encodeState } from "../../state/stateCodec.ts"
import { FIELD } from "./handlers/directives.ts"
import type { Codec } from "./types/protocol.ts"
import { type Fields, isPlainObject, type WaitingRules } from "./voting/waits.ts"

export interface ProtocolState {
  /** What handlers read: the durable and the volatile fields. */
  state: unknown
  /** What `evolve` writes and a checkpoint contains. Without volatile fields it is `state`. */
  durable: unknown
  readonly waits: WaitingRules
}

/** Combines two initial states, which must have passed {@link findStateConflict}. */
export const makeProtocolState = (
  durable: unknown,
  volatile: object | undefined,
  waits: WaitingRules
): ProtocolState => {
  // With fixed fields, `evolve` cannot shadow a volatile field, and a checkpoint's other fields
  // must be from another version. An object that starts empty may be a dictionary.
  if (isPlainObject(durable) && (volatile !== undefined || Object.keys(durable).length > 0))
    Object.seal(durable)
  const state = volatile === undefined ? durable : { ...(durable as Fields), ...volatile }
  waits.watch(state, durable)
  return { state, durable, waits }
}

/** No Protobuf message starts with this byte. The records of subprotocols start with 0. */
const FIELD_MARKER = Uint8Array.of(1)

/** Encodes a protocol's own record, or one that `persist.FIELD` has made. */
export const encodeChange = (codec: Codec, record: object): Uint8Array =>
  FIELD in record ? concatBytes(FIELD_MARKER, encodeState(record[FIELD])) : codec.encode(record)

export const decodeChange = (codec: Codec, bytes: Uint8Array): object =>
  bytes[0] === FIELD_MARKER[0] ? { [FIELD]: decodeState(bytes.slice(1)) } : codec.decode(bytes)

/** Applies a logged change. `write` updates the durable part in place. */
export const writeDurable = (
  { state, durable, waits }: ProtocolState,
  write: (durable: unknown) => void
): void => {
  write(waits.trackWrites(durable))
  if (state !== durable) Object.assign(state as Fields, durable)
}

/**
 * Replaces the durable part with the state from a checkpoint. A field that is newer than the
 * checkpoint keeps its initial value.
 *
 * @returns a field of the checkpoint that the state cannot have, and would therefore forget
 */
export const restoreDurable = (protocol: ProtocolState, saved: unknown): string | undefined => {
  const { durable } = protocol
  if (durable === undefined) return Object.keys(saved ?? {})[0]
  if (durable !== protocol.state || (isPlainObject(durable) && isPlainObject(saved))) {
    const unknown = Object.keys(saved ?? {}).find((field) => !hasOwn(durable, field))
    if (unknown !== undefined && Object.isSealed(durable)) return unknown
    if (saved !== undefined) writeDurable(protocol, (it) => Object.assign(it as Fields, saved))
  } else {
    protocol.state = protocol.durable = saved
    protocol.waits.watch(saved, saved)
  }
  return undefined
}

export const isVolatile = ({ state, durable }: ProtocolState, field: string): boolean =>
  hasOwn(state, field) && !hasOwn(durable, field)

/** Replaces a field for which {@link isVolatile} holds. */
export const writeVolatile = (
  { state, waits }: ProtocolState,
  field: string,
  value: unknown
): void => {
  const fields = state as Fields
  if (!Object.is(fields[field], value)) waits.markChanged(field)
  fields[field] = value
}

const hasOwn = (state: unknown, field: string): state is Fields =>
  isPlainObject(state) && Object.hasOwn(state, field)

/** Returns why two initial states cannot be combined, or `undefined` if they can. */
export const findStateConflict = (durable: unknown, volatile: unknown): string | undefined => {
  if (volatile === undefined) return undefined
  if (!isPlainObject(volatile) || !(durable === undefined || isPlainObject(durable)))
    return '"state" and "volatile" must both return an object with named fields'
  const shared = Object.keys(volatile).find((field) => hasOwn(durable, field))
  return shared === undefined
    ? undefined
    : `field "${shared}" is in both "state" and "volatile"; remove it from one of them`
}
