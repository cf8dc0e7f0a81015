/**
 * The encoding of WAL records. A record is a version byte followed by entries, and an entry is its
 * kind's number followed by its fields, in the order given by {@link ENTRIES}. Changing that table
 * requires a new {@link RECORD_VERSION}.
 */
import { assert } from "../../base/assert.ts"
import { Reader, SHARED_BYTES_MAX, Writer } from "../../base/binary.ts"
import { acquireBytes } from "../../base/buffers.ts"
import { concatAll, NO_BYTES } from "../../base/bytes.ts"
import { type ErrorCode, fromErrorNumber, toErrorNumber } from "../../base/errorCode.ts"
import { isNodeId, type NodeId } from "../../base/NodeId.ts"
import { WrappingWriter } from "../../base/wrappingWriter.ts"
import { decodeMessage, encodePhaseMessage, readLane } from "../../wire/envelope.ts"
import { EPOCH_STATES, type EpochState } from "../../wire/messages/epochStatus.ts"
import { isSession, type LaneKey, SESSION_BYTES } from "../../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../wire/messages/message.ts"
import type { Batch, EncodedCommand, ParsedCallId } from "../engine/types/batch.ts"
import type {
  InstalledEntry,
  LoggedFailure,
  LoggedValue,
  WalEntry,
  WalRecord
} from "../engine/types/walRecord.ts"
import { RecentBodies } from "./recentBodies.ts"

/** The first byte of every record. */
export const RECORD_VERSION = 1

/** The maximum length of a field, which no segment could exceed. */
const BLOCK_BYTES_MAX = 0x7fff_ffff
/** Enough space for a number, a length prefix, or a short name with its length prefix. */
const SMALL_BYTES_MAX = 32

/** The codec for one field. `read` reports an invalid value by marking the reader as failed. */
interface Field<T> {
  readonly write: (to: Writer, value: T, recent?: RecentBodies) => void
  readonly read: (from: Reader, recent?: RecentBodies) => T
}

const uint: Field<number> = {
  write: (to, value) => {
    to.reserve(SMALL_BYTES_MAX)
    to.uint(value)
  },
  read: (from) => from.uint()
}
const protocol: Field<number> = {
  write: (to, value) => {
    to.reserve(SMALL_BYTES_MAX)
    to.fixed32(value)
  },
  read: (from) => from.fixed32()
}
const block: Field<Uint8Array> = {
  write: (to, value) => {
    to.reserve(SMALL_BYTES_MAX + value.length)
    to.block(value)
  },
  read: (from) => from.copy(from.blockLength(BLOCK_BYTES_MAX))
}
/**
 * Bytes that may repeat those of an earlier entry: 0 and a block, or else a `Reference`. Without
 * `recent`, a reference is read as empty.
 */
const shared: Field<Uint8Array> = {
  write: (to, value, recent) => {
    const reference = recent?.refer(value)
    uint.write(to, reference?.distance ?? 0)
    if (reference === undefined) return block.write(to, value)
    uint.write(to, reference.start)
    uint.write(to, reference.length)
    block.write(to, reference.head)
    block.write(to, reference.tail)
  },
  read: (from, recent) => {
    const distance = from.uint()
    if (distance === 0) return block.read(from)
    const [start, length] = [from.uint(), from.uint()]
    const [head, tail] = [block.read(from), block.read(from)]
    if (recent === undefined) return NO_BYTES
    const body = recent.resolve({ distance, start, length, head, tail })
    if (body === undefined) from.fail()
    return body ?? NO_BYTES
  }
}
const text: Field<string> = {
  write: (to, value) => {
    to.reserve(SMALL_BYTES_MAX + 3 * value.length)
    to.text(value)
  },
  read: (from) => from.text(BLOCK_BYTES_MAX)
}
const lane: Field<LaneKey> = {
  write: (to, value) => {
    const fits = value.length >= 1 && value.length <= SESSION_BYTES
    assert(fits, "lane key must be a session key or a short name")
    to.reserve(SMALL_BYTES_MAX)
    to.latin1(value)
  },
  read: readLane
}

const withCheck = <T>(
  field: Field<T>,
  holds: (value: T) => boolean,
  message: string
): Field<T> => ({
  write: (to, value) => {
    assert(holds(value), message)
    field.write(to, value)
  },
  read: (from) => {
    const value = field.read(from)
    if (!holds(value)) from.fail()
    return value
  }
})
const index = withCheck(uint, (value) => value >= 1, "index must be at least 1")
const session = withCheck(lane, isSession, "invalid session key")
const node = withCheck(uint, isNodeId, "invalid node ID")
/** This is empty if the member has not presented a store ID yet. */
const storeId = withCheck(
  text,
  (value) => /^[ -~]{0,256}$/.test(value),
  "store ID must be a short ASCII string"
)

/** 0 means that the call succeeded. */
const code: Field<ErrorCode | undefined> = {
  write: (to, value) => uint.write(to, value === undefined ? 0 : toErrorNumber(value)),
  read: (from) => {
    const number = from.uint()
    return number === 0 ? undefined : (fromErrorNumber(number) ?? failRead(from))
  }
}
const detail: Field<string | undefined> = {
  write: (to, value) => text.write(to, value ?? ""),
  read: (from) => text.read(from) || undefined
}
const status: Field<Uint8Array | undefined> = {
  write: (to, value) => block.write(to, value ?? NO_BYTES),
  read: (from) => {
    const bytes = block.read(from)
    return bytes.length === 0 ? undefined : bytes
  }
}
const epochState: Field<EpochState> = {
  write: (to, value) => uint.write(to, EPOCH_STATES.indexOf(value) + 1),
  read: (from) => EPOCH_STATES[from.uint() - 1] ?? failRead(from)
}
const failRead = (from: Reader): never => from.fail() as never

/** The number of items, then the items. */
const list = <T>({ write, read }: Field<T>): Field<ReadonlyArray<T>> => ({
  write: (to, items, recent) => {
    uint.write(to, items.length)
    for (const item of items) write(to, item, recent)
  },
  read: (from, recent) => {
    const items: Array<T> = []
    for (let left = from.uint(); left > 0 && from.ok; left--) items.push(read(from, recent))
    return items
  }
})
const distances = list(index)
/** A strictly increasing list of numbers, which is delta-encoded. */
const ascending: Field<ReadonlyArray<number>> = {
  write: (to, numbers) => {
    const steps = numbers.map((number, i) => number - (numbers[i - 1] ?? 0))
    assert(
      steps.every((step) => step > 0),
      "numbers must be strictly increasing"
    )
    distances.write(to, steps)
  },
  read: (from) => {
    let number = 0
    const numbers = distances.read(from).map((step) => (number += step))
    return number <= Number.MAX_SAFE_INTEGER ? numbers : failRead(from)
  }
}
/** Precedes a command's call. A client's calls tend to be adjacent, and share their long parts. */
const CALL = { none: 0, whole: 1, likePrevious: 2 }

const writeCall = (to: Writer, call?: ParsedCallId, previous?: ParsedCallId): void => {
  if (call === undefined) return uint.write(to, CALL.none)
  const isAlike = call.session === previous?.session && call.method === previous.method
  uint.write(to, isAlike ? CALL.likePrevious : CALL.whole)
  index.write(to, call.index)
  if (isAlike) return
  session.write(to, call.session)
  text.write(to, call.method)
}
const readCall = (from: Reader, previous?: ParsedCallId): ParsedCallId | undefined => {
  const form = from.uint()
  if (form === CALL.none) return undefined
  const at = index.read(from)
  if (form === CALL.whole)
    return { session: session.read(from), index: at, method: text.read(from) }
  return form === CALL.likePrevious && previous ? { ...previous, index: at } : failRead(from)
}
const items: Field<Batch> = {
  write: (to, batch, recent) => {
    uint.write(to, batch.length)
    let previous: ParsedCallId | undefined
    for (const { command, call } of batch) {
      shared.write(to, command, recent)
      writeCall(to, call, previous)
      previous = call
    }
  },
  read: (from, recent) => {
    const batch: Array<EncodedCommand> = []
    for (let left = from.uint(); left > 0 && from.ok; left--) {
      const command = shared.read(from, recent)
      const call = readCall(from, batch.at(-1)?.call)
      batch.push(call === undefined ? { command } : { command, call })
    }
    return batch
  }
}
const voters: Field<LoggedValue["voters"]> = list({
  write: (to, { author, signature }) => {
    node.write(to, author)
    block.write(to, signature)
  },
  read: (from) => ({ author: node.read(from), signature: block.read(from) })
})
const values = list<LoggedValue>({
  write: (to, value) => {
    protocol.write(to, value.method)
    uint.write(to, value.round)
    block.write(to, value.body)
    uint.write(to, value.payer)
    voters.write(to, value.voters)
  },
  read: (from) => ({
    method: protocol.read(from),
    round: uint.read(from),
    body: block.read(from),
    payer: uint.read(from),
    voters: voters.read(from)
  })
})
const failures = list<LoggedFailure>({
  write: (to, { position, content }) => {
    uint.write(to, position)
    block.write(to, content)
  },
  read: (from) => ({ position: uint.read(from), content: block.read(from) })
})

type Unlogged = "snapshot" | "signature" | "forged"
type Fields<E> = { readonly [K in Exclude<keyof E, "kind" | Unlogged>]-?: Field<E[K]> }
type OtherEntry = Exclude<WalEntry, PhaseMessage>
type Entries = {
  readonly [K in OtherEntry["kind"]]: readonly [
    number: number,
    fields: Fields<Extract<OtherEntry, { readonly kind: K }>>
  ]
}

const PHASE = 1
export const ENTRIES: Entries = {
  final: [2, { session, index, code, detail, body: block, status }],
  stored: [3, { protocol, body: shared }],
  decided: [4, { protocol, lane, index: uint, items }],
  checkpoint: [5, { firstSent: uint, lastSent: uint }],
  session: [
    6,
    { session, ackedBelow: uint, unfinished: ascending, abandoned: ascending, lastForgotten: uint }
  ],
  lane: [7, { lane, lowWatermark: uint, ahead: ascending }],
  state: [8, { protocol, body: block }],
  lowWatermark: [9, { lane, index }],
  expiryWatermark: [11, { expiryWatermarkMs: uint }],
  member: [12, { node, storeId, finished: uint }],
  installed: [13, { protocol, lane, index: uint, body: block }],
  epoch: [14, { state: epochState, chain: block }],
  heard: [15, { node, sequence: uint }],
  heardBy: [16, { node, sequence: uint }],
  part: [18, { protocol, partNumber: uint, body: block }],
  recovered: [19, { name: text, timeMs: uint, service: text }],
  checkpointDue: [20, { protocol, index, position: block }],
  unreached: [21, { protocol, index, digest: block, position: block }],
  abstained: [23, { session, index, code, detail, body: block, status }],
  effectStarted: [
    24,
    {
      session,
      index,
      client: text,
      phase: text,
      rule: text,
      round: uint,
      author: node,
      values,
      thresholdSignature: block,
      waitedMs: uint
    }
  ],
  stepEnded: [25, { session, index, step: text }],
  gaps: [26, { count: uint }],
  inherited: [27, { protocol, lane, index: uint, digest: block, length: uint }],
  executed: [28, { protocol, after: uint, index: uint, failures, features: list(text) }],
  effectResumed: [29, { session, index, starts: uint }],
  voted: [30, { session, index, method: protocol, rule: text, step: text }]
}

interface Layout {
  readonly kind: string
  readonly number: number
  readonly fields: ReadonlyArray<readonly [name: string, field: Field<unknown>]>
}
const layouts = Object.entries(ENTRIES).map(([kind, [number, fields]]): Layout => {
  return { kind, number, fields: Object.entries(fields) }
})
const byKind = new Map(layouts.map((layout) => [layout.kind, layout]))
const byNumber = new Map(layouts.map((layout) => [layout.number, layout]))

const scratch = new WrappingWriter(4096)

/**
 * Encodes a record. The result may share memory with the body of one of its entries.
 *
 * @param recent the bodies of the preceding records; without it, every entry is written in full
 */
export const encodeRecord = ({ entries }: WalRecord, recent?: RecentBodies): Uint8Array => {
  beginRecord(scratch)
  for (const entry of entries) writeEntry(scratch, entry, recent)
  return scratch.take()
}

/**
 * Lazily encodes a large record as several records of about `partBytes` each. Replaying them in
 * order is equivalent to replaying the original record.
 *
 * @param isAtomic whether to put everything except the pieces of the first snapshot in the last
 * record. A crash may keep any prefix of the records, but must not keep only part of a step.
 * Further snapshots stay in place, because replay collects the pieces of one snapshot at a time.
 * @throws NotSerializableError if a state is not plain data
 */
export function* encodeParts(
  { entries }: WalRecord,
  partBytes: number,
  isAtomic = false
): Generator<Uint8Array> {
  const writer = new Writer(4096, SHARED_BYTES_MAX)
  const last: Array<WalEntry> = []
  const firstSnapshot = entries.find(({ kind }) => kind === "installed")
  beginRecord(writer)
  for (const entry of entries) {
    const parts = entry.kind === "installed" ? splitSnapshotEntry(entry, partBytes) : [entry]
    for (const part of parts) {
      if (isAtomic && (entry !== firstSnapshot || part.kind !== "part")) {
        last.push(part)
        continue
      }
      if (writer.length >= partBytes) {
        yield copyToPooled(writer)
        beginRecord(writer)
      }
      writeEntry(writer, part)
    }
  }
  for (const entry of last) writeEntry(writer, entry)
  yield copyToPooled(writer)
}

const copyToPooled = (writer: Writer): Uint8Array => {
  const part = acquireBytes(writer.length)
  writer.copyTo(part, 0)
  return part
}

/** Splits a large snapshot into `part` entries, followed by an `installed` entry without a body. */
function* splitSnapshotEntry(entry: InstalledEntry, partBytes: number): Generator<WalEntry> {
  const { snapshot, kind, protocol, lane, index } = entry
  if (snapshot === undefined) return yield entry
  let buffered: Array<Uint8Array> = []
  let [partNumber, bytes] = [0, 0]
  for (const piece of snapshot.encode()) {
    buffered.push(piece)
    bytes += piece.length
    if (bytes < partBytes) continue
    for (const body of buffered) yield { kind: "part", protocol, partNumber: partNumber++, body }
    buffered = []
  }
  yield { kind, protocol, lane, index, body: partNumber > 0 ? NO_BYTES : concatAll(buffered) }
}

const beginRecord = (to: Writer): void => {
  to.clear()
  to.reserve(1)
  to.byte(RECORD_VERSION)
}

const writeEntry = (to: Writer, entry: WalEntry, recent?: RecentBodies): void => {
  recent?.beginEntry(entry.kind)
  if (entry.kind === "phase") return writePhaseMessage(to, entry, recent)
  const { number, fields } = byKind.get(entry.kind)!
  uint.write(to, number)
  const values = entry as unknown as Record<string, unknown>
  for (const [name, field] of fields) field.write(to, values[name], recent)
  recent?.endEntry(getStoredBody(entry))
}

const getStoredBody = (entry: WalEntry): Uint8Array | undefined =>
  entry.kind === "stored" ? entry.body : undefined

/** The WAL stores the message's wire envelope, so that the message is encoded only once. */
const writePhaseMessage = (to: Writer, message: PhaseMessage, recent?: RecentBodies): void => {
  uint.write(to, PHASE)
  // Write 0 for a broadcast, and otherwise the number of receivers plus 1.
  uint.write(to, message.to === undefined ? 0 : message.to.length + 1)
  for (const receiver of message.to ?? []) node.write(to, receiver)
  const envelope = encodePhaseMessage(message)
  shared.write(to, envelope, recent)
  recent?.endEntry(envelope)
}

/**
 * Decodes a record, which shares no memory with `bytes`. Returns `undefined` if the record is
 * malformed or has a different version.
 *
 * @param recent the bodies that result from decoding the preceding records
 */
export const decodeRecord = (
  bytes: Uint8Array,
  recent = new RecentBodies()
): WalRecord | undefined => {
  const entries = readEntries(bytes, recent)
  return entries?.every((entry) => entry !== undefined) ? { entries } : undefined
}

/**
 * Returns a record's entries of one kind, without needing the records that it refers to. Bytes that
 * repeat those of an earlier record are read as empty.
 */
export const findEntries = <Kind extends OtherEntry["kind"]>(bytes: Uint8Array, kind: Kind) =>
  readEntries(bytes)?.filter(
    (entry): entry is Extract<WalEntry, { readonly kind: Kind }> => entry?.kind === kind
  ) ?? []

/** A phase message whose envelope is invalid or unknown becomes `undefined`. */
const readEntries = (bytes: Uint8Array, recent?: RecentBodies) => {
  const from = new Reader()
  from.set(bytes, 0, bytes.length)
  if (from.byte() !== RECORD_VERSION) return undefined
  const entries: Array<WalEntry | undefined> = []
  while (from.hasMore && from.ok) {
    const number = from.uint()
    entries.push(
      number === PHASE ? readPhaseMessage(from, recent) : readEntry(from, number, recent)
    )
  }
  return from.ok ? entries : undefined
}

const readEntry = (from: Reader, number: number, recent?: RecentBodies): WalEntry => {
  const layout = byNumber.get(number)
  if (layout === undefined) return failRead(from)
  const values: Record<string, unknown> = { kind: layout.kind }
  for (const [name, field] of layout.fields) {
    const value = field.read(from, recent)
    if (value !== undefined) values[name] = value
  }
  const entry = values as unknown as WalEntry
  recent?.endEntry(getStoredBody(entry))
  return entry
}

const readPhaseMessage = (from: Reader, recent?: RecentBodies): PhaseMessage | undefined => {
  const receiverTag = from.uint()
  const to: Array<NodeId> = []
  for (let i = 1; i < receiverTag && from.ok; i++) to.push(node.read(from))
  const envelope = shared.read(from, recent)
  recent?.endEntry(envelope)
  const options = { bodyBytesMax: BLOCK_BYTES_MAX, copy: false }
  const message = decodeMessage(envelope, 0, envelope.length, options)
  if (message?.kind !== "phase") return undefined
  return receiverTag === 0 ? message : { ...message, to }
}
