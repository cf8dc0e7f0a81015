/**
 * The recent bodies in the WAL, to which a later body may refer instead of repeating their bytes.
 *
 * A leader would otherwise log each command three times: in the proposal that it sends (a `phase`
 * entry), in the proposal that it stores (`stored`), and in the decision (`decided`). Handlers
 * encode the command anew each time, so the copies are recognized by their content.
 *
 * Invariant: the reader remembers every body that the writer remembers, at the same distance from
 * the newest. Both must therefore process every entry in order, and the constants that decide what
 * they remember are part of the WAL format.
 */
import { bytesEqual, concatBytes, findBytes, NO_BYTES } from "../../base/bytes.ts"

/** A body that consists of `head`, a range of an earlier body, and `tail`. */
export interface Reference {
  /** Identifies the earlier body, where 1 is the newest. */
  readonly distance: number
  readonly start: number
  readonly length: number
  readonly head: Uint8Array
  readonly tail: Uint8Array
}

/** Shorter bodies, such as votes, are not remembered or searched for. */
const BODY_BYTES_MIN = 160
/** These limits cover the proposals that a leader has in flight. */
const BODIES_MAX = 32
const BYTES_MAX = 16 * 2 ** 20

/** A shorter view is not worth a reference. */
const VIEW_BYTES_MIN = 65
/** The part of a body that is searched for. It lies beyond the fields that precede a value. */
const PROBE = { start: 128, end: BODY_BYTES_MIN }
/** How far a search looks into an earlier body, which bounds the cost of a miss. */
const SEARCH_BYTES = 8_192
/**
 * The newest bodies in which a message is searched for. A node logs a message's copies almost at
 * once, whereas its decision may follow many other proposals.
 */
const SEARCHED_BODIES = 4

interface Source {
  readonly bytes: Uint8Array
  /** The kind of its entry. Only the writer knows it. */
  readonly kind: string
  /** The end of the last range that the current entry has referred to, or 0. */
  usedUpTo: number
}
type Match = (body: Uint8Array, source: Source, distance: number) => Reference | undefined

export class RecentBodies {
  /** Oldest first. */
  private sources: Array<Source> = []
  private kind = ""
  /** Where the last match was found. The commands of a decision usually come from one batch. */
  private matchedAt = 0
  /** The searches that have failed for a body of the current entry, and would fail for the rest. */
  private hasMissedView = false
  private hasMissedCopy = false

  /** Starts an entry. Copies occur in entries of different kinds, so only those are searched. */
  beginEntry(kind: string): void {
    this.kind = kind
    this.matchedAt = 0
    this.hasMissedView = this.hasMissedCopy = false
  }

  /** Returns a reference that stands for `body`, if an earlier body contains most of it. */
  refer(body: Uint8Array): Reference | undefined {
    if (body.length < VIEW_BYTES_MIN) return undefined
    const view = this.hasMissedView ? undefined : this.find(body, matchView, BODIES_MAX)
    this.hasMissedView = view === undefined
    if (view !== undefined || body.length < BODY_BYTES_MIN || this.hasMissedCopy) return view
    const copy = this.find(body, matchCopy, this.kind === "decided" ? BODIES_MAX : SEARCHED_BODIES)
    this.hasMissedCopy = copy === undefined
    return copy
  }

  /** Reverses {@link refer}. Returns `undefined` if the earlier body is unknown. */
  resolve({ distance, start, length, head, tail }: Reference): Uint8Array | undefined {
    const source = this.sources[this.sources.length - distance]
    if (source === undefined || start + length > source.bytes.length) return undefined
    source.usedUpTo = start + length
    const range = source.bytes.subarray(start, start + length)
    return head.length + tail.length === 0 ? range : concatBytes(head, range, tail)
  }

  /**
   * Ends an entry, and forgets the bodies that it has referred to. A further copy can refer to the
   * entry's own body, and a decided command has no further copy.
   *
   * @param body the body of a `phase` or `stored` entry
   */
  endEntry(body: Uint8Array = NO_BYTES): void {
    if (this.sources.some(isUsed)) this.sources = this.sources.filter((it) => !isUsed(it))
    if (body.length < BODY_BYTES_MIN) return
    const { sources } = this
    sources.push({ bytes: body, kind: this.kind, usedUpTo: 0 })
    let total = sources.reduce((sum, { bytes }) => sum + bytes.length, 0)
    while (sources.length > BODIES_MAX || total > BYTES_MAX) total -= sources.shift()!.bytes.length
  }

  /** Forgets all bodies, so that no entry refers to records that a checkpoint will replace. */
  clear(): void {
    this.sources = []
  }

  private find(body: Uint8Array, match: Match, distanceMax: number): Reference | undefined {
    const { sources } = this
    for (let i = 0; i < sources.length; i++) {
      const at = (this.matchedAt + i) % sources.length
      const source = sources[at]!
      const distance = sources.length - at
      if (source.kind === this.kind || distance > distanceMax) continue
      const found = match(body, source, distance)
      if (found === undefined) continue
      this.matchedAt = at
      source.usedUpTo = found.start + found.length
      return found
    }
    return undefined
  }
}

const isUsed = ({ usedUpTo }: Source): boolean => usedUpTo > 0

/** Matches a body that was decoded from the source, without comparing any bytes. */
const matchView: Match = (body, { bytes }, distance) => {
  if (body.buffer !== bytes.buffer) return undefined
  const start = body.byteOffset - bytes.byteOffset
  if (start < 0 || start + body.length > bytes.length) return undefined
  return { distance, start, length: body.length, head: NO_BYTES, tail: NO_BYTES }
}

/** The commands of a decision are in the order of their batch, so a search follows the last. */
const matchCopy: Match = (body, { bytes, usedUpTo }, distance) => {
  if (2 * bytes.length < body.length) return undefined
  const searched = bytes.subarray(0, usedUpTo + SEARCH_BYTES)
  const found = findBytes(searched, body.subarray(PROBE.start, PROBE.end), usedUpTo)
  if (found < 0) return undefined
  const shift = found - PROBE.start
  let from = PROBE.start
  while (from > 0 && body[from - 1] === bytes[from - 1 + shift]) from--
  const length = countEqual(body.subarray(from), bytes.subarray(from + shift))
  if (2 * length < body.length) return undefined
  const [head, tail] = [body.subarray(0, from), body.subarray(from + length)]
  return { distance, start: from + shift, length, head, tail }
}

/** Returns the length of the common prefix. Bisection lets native code compare the bytes. */
const countEqual = (a: Uint8Array, b: Uint8Array): number => {
  let [low, high] = [0, Math.min(a.length, b.length)]
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (bytesEqual(a.subarray(low, middle), b.subarray(low, middle))) low = middle
    else high = middle - 1
  }
  return low
}
