/**
 * Lets the log hold a command once. In Paxos a leader sends its proposal, each node stores it, and
 * a moment later it is decided: three entries with the same bytes. The later ones only name them.
 */
import { bytesEqual, joinBytes } from "../../base/bytes.ts"
import type { CallName, Item } from "../../server/types/batch.ts"
import type { Decided, LogEntry, Stored } from "../../server/types/logRecord.ts"

/** An entry that names bytes of an earlier one. The engine never sees it. */
export type Repeat = StoredSent | DecidedStored

/** A stored record that ends with the body of the last phase message. */
interface StoredSent extends Pick<Stored, "protocol"> {
  readonly kind: "storedSent"
  /** The bytes before that body. */
  readonly head: Uint8Array
}

/** A decision whose commands lie in a stored record. */
interface DecidedStored extends Omit<Decided, "kind" | "items"> {
  readonly kind: "decidedStored"
  /** 1: the last stored record. */
  readonly back: number
  readonly places: ReadonlyArray<Place>
}
export interface Place {
  readonly start: number
  readonly length: number
  readonly call?: CallName
}

/** Shorter bodies, such as votes, are never named. Like the next, this is part of the format. */
const BODY_BYTES_MIN = 65
/** A leader has at most 8 proposals under way. */
const STORED_MAX = 16

/** The bodies that the next entry may name. The writer of a log has one, and so has each reader. */
export class Repeats {
  private sent: Uint8Array | undefined
  private stored: Array<Uint8Array> = []

  /** Returns what the log holds for the next entry. */
  shorten(entry: LogEntry): LogEntry | Repeat {
    const repeat =
      entry.kind === "stored"
        ? this.storedSent(entry)
        : entry.kind === "decided"
          ? this.decidedStored(entry)
          : undefined
    this.note(entry)
    return repeat ?? entry
  }

  /** The opposite. Returns `undefined` if the entry names bytes that the log does not have. */
  restore(read: LogEntry | Repeat): LogEntry | undefined {
    const entry =
      read.kind === "storedSent"
        ? this.storedOf(read)
        : read.kind === "decidedStored"
          ? this.decidedOf(read)
          : read
    if (entry !== undefined) this.note(entry)
    return entry
  }

  /** Later entries name no earlier bodies, because a checkpoint takes their place. */
  clear(): void {
    this.sent = undefined
    this.stored = []
  }

  private note(entry: LogEntry): void {
    if (entry.kind === "phase" && entry.body.length >= BODY_BYTES_MIN) this.sent = entry.body
    if (entry.kind !== "stored" || entry.body.length < BODY_BYTES_MIN) return
    this.stored.push(entry.body)
    if (this.stored.length > STORED_MAX) this.stored.shift()
  }

  private storedSent({ protocol, body }: Stored): StoredSent | undefined {
    const { sent } = this
    if (sent === undefined || sent.length > body.length) return undefined
    const start = body.length - sent.length
    if (!bytesEqual(body.subarray(start), sent)) return undefined
    return { kind: "storedSent", protocol, head: body.subarray(0, start) }
  }

  private storedOf({ protocol, head }: StoredSent): Stored | undefined {
    return this.sent && { kind: "stored", protocol, body: joinBytes(head, this.sent) }
  }

  /** Commands that were decoded from a stored record still lie in its memory. */
  private decidedStored({ protocol, lane, index, items }: Decided): DecidedStored | undefined {
    const [first] = items
    if (first === undefined) return undefined
    const at = this.stored.findLastIndex((body) => startIn(body, first.command) >= 0)
    if (at < 0) return undefined
    const places = items.map(({ command, call }): Place => {
      const [start, length] = [startIn(this.stored[at]!, command), command.length]
      return call === undefined ? { start, length } : { start, length, call }
    })
    if (places.some(({ start }) => start < 0)) return undefined
    return { kind: "decidedStored", protocol, lane, index, back: this.stored.length - at, places }
  }

  private decidedOf({ protocol, lane, index, back, places }: DecidedStored): Decided | undefined {
    const body = this.stored.at(-back)
    if (body === undefined) return undefined
    if (places.some(({ start, length }) => start + length > body.length)) return undefined
    const items = places.map(({ start, length, call }): Item => {
      const command = body.subarray(start, start + length)
      return call === undefined ? { command } : { command, call }
    })
    return { kind: "decided", protocol, lane, index, items }
  }
}

/** Returns where `part` begins, if it is a view of a part of `whole`. Else a negative number. */
const startIn = (whole: Uint8Array, part: Uint8Array): number => {
  const start = part.byteOffset - whole.byteOffset
  return part.buffer === whole.buffer && start + part.length <= whole.length ? start : -1
}
