/**
 * Deduplicates command bytes in the WAL.
 *
 * A Paxos leader would otherwise log each proposal three times: when it sends the proposal (a
 * `phase` entry), when it accepts the proposal (`stored`), and when the proposal is decided
 * (`decided`). The later entries are instead written as back-references.
 *
 * Invariant: the writer and the reader remember the same bodies at each position in the WAL, so
 * both must process every entry in order.
 */
import { bytesEqual, concatBytes, NO_BYTES } from "../../base/bytes.ts"
import type { EncodedCommand, ParsedCallId } from "../engine/types/batch.ts"
import type { DecidedEntry, PersistedEntry, WalEntry } from "../engine/types/walRecord.ts"

/** An entry that refers to the bytes of an earlier entry. The engine never sees it. */
export type BackReference = StoredSent | DecidedStored

/** A `stored` entry whose body ends with the body of the last remembered phase message. */
interface StoredSent extends Pick<PersistedEntry, "protocol"> {
  readonly kind: "storedSent"
  /** The bytes that precede the shared suffix. */
  readonly head: Uint8Array
}

/** A decision whose commands are contained in a recent `stored` entry. */
interface DecidedStored extends Omit<DecidedEntry, "kind" | "items"> {
  readonly kind: "decidedStored"
  /** The distance to that entry, where 1 is the most recently remembered. */
  readonly distance: number
  readonly slices: ReadonlyArray<CommandSlice>
}
export interface CommandSlice {
  readonly start: number
  readonly length: number
  readonly call?: ParsedCallId
}

/** Shorter bodies, such as votes, are not remembered. This value is part of the WAL format. */
const BODY_BYTES_MIN = 65
/**
 * The number of `stored` bodies that are remembered. It exceeds the 8 proposals that a leader keeps
 * in flight, so a body is still known when its decision is logged. This is part of the WAL format.
 */
const STORED_MAX = 16

/** The recent bodies that an entry may refer to. The writer and each reader have their own. */
export class Dedup {
  private sent: Uint8Array | undefined
  private stored: Array<Uint8Array> = []

  /** Returns the form in which to write an entry: a back-reference if possible, or else itself. */
  compress(entry: WalEntry): WalEntry | BackReference {
    const reference =
      entry.kind === "stored"
        ? this.compressStored(entry)
        : entry.kind === "decided"
          ? this.compressDecided(entry)
          : undefined
    this.remember(entry)
    return reference ?? entry
  }

  /** Reverses {@link compress}. Returns `undefined` if a back-reference cannot be resolved. */
  restore(logged: WalEntry | BackReference): WalEntry | undefined {
    const entry =
      logged.kind === "storedSent"
        ? this.restoreStored(logged)
        : logged.kind === "decidedStored"
          ? this.restoreDecided(logged)
          : logged
    if (entry !== undefined) this.remember(entry)
    return entry
  }

  /** Forgets all bodies, so that no entry refers to records that a checkpoint will replace. */
  clear(): void {
    this.sent = undefined
    this.stored = []
  }

  private remember(entry: WalEntry): void {
    if (entry.kind === "phase" && entry.body.length >= BODY_BYTES_MIN) this.sent = entry.body
    if (entry.kind !== "stored" || entry.body.length < BODY_BYTES_MIN) return
    this.stored.push(entry.body)
    if (this.stored.length > STORED_MAX) this.stored.shift()
  }

  private compressStored({ protocol, body }: PersistedEntry): StoredSent | undefined {
    const { sent } = this
    if (sent === undefined || sent.length > body.length) return undefined
    const start = body.length - sent.length
    if (!bytesEqual(body.subarray(start), sent)) return undefined
    return { kind: "storedSent", protocol, head: body.subarray(0, start) }
  }

  private restoreStored({ protocol, head }: StoredSent): PersistedEntry | undefined {
    return this.sent && { kind: "stored", protocol, body: concatBytes(head, this.sent) }
  }

  /** Decoded commands are views into the stored body, so they are found without comparing bytes. */
  private compressDecided({
    protocol,
    lane,
    index,
    items
  }: DecidedEntry): DecidedStored | undefined {
    const [first] = items
    if (first === undefined) return undefined
    const at = this.stored.findLastIndex((body) => findViewOffset(body, first.command) >= 0)
    if (at < 0) return undefined
    const slices = items.map(({ command, call }): CommandSlice => {
      const [start, length] = [findViewOffset(this.stored[at]!, command), command.length]
      return call === undefined ? { start, length } : { start, length, call }
    })
    if (slices.some(({ start }) => start < 0)) return undefined
    // Free the body, which may be large and is rarely decided twice. `restoreDecided` frees the
    // same body, so the reader and the writer stay in sync.
    this.stored[at] = NO_BYTES
    return {
      kind: "decidedStored",
      protocol,
      lane,
      index,
      distance: this.stored.length - at,
      slices
    }
  }

  private restoreDecided({
    protocol,
    lane,
    index,
    distance,
    slices
  }: DecidedStored): DecidedEntry | undefined {
    const body = this.stored.at(-distance)
    if (body === undefined) return undefined
    if (slices.some(({ start, length }) => start + length > body.length)) return undefined
    this.stored[this.stored.length - distance] = NO_BYTES
    const items = slices.map(({ start, length, call }): EncodedCommand => {
      const command = body.subarray(start, start + length)
      return call === undefined ? { command } : { command, call }
    })
    return { kind: "decided", protocol, lane, index, items }
  }
}

/** Returns the offset of `part` if it is a view into `whole`, and a negative number otherwise. */
const findViewOffset = (whole: Uint8Array, part: Uint8Array): number => {
  const start = part.byteOffset - whole.byteOffset
  return part.buffer === whole.buffer && start + part.length <= whole.length ? start : -1
}
