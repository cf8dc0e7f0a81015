/** Sites with a network between them, for simulated groups and for real processes. */

/** A wide-area topology. Node 1 is at the first site, node 2 at the second one … */
export interface Sites {
  readonly names: ReadonlyArray<string>
  /** By two sites: the time to the other one and back. With 0 they share one fast network. */
  readonly roundTripMs: ReadonlyArray<ReadonlyArray<number>>
  /** The share of packets that are lost, from 0 to 1; default 0. */
  readonly loss?: number
  /** What a connection carries in each direction. Default: everything at once. */
  readonly mbitPerSec?: number
}

/** @throws RangeError if a number is missing, or means nothing */
export const checkSites = ({ names, roundTripMs, loss = 0, mbitPerSec = 1 }: Sites): void => {
  const isWhole = [roundTripMs, ...(roundTripMs ?? [])].every((row) => row?.length === names.length)
  if (!isWhole || roundTripMs.flat().some((ms) => !(ms >= 0)))
    throw new RangeError(`"roundTripMs" needs a row and a column of times for each of "names"`)
  if (!(loss >= 0 && loss < 1))
    throw new RangeError(`"loss" is the share of packets that are lost, such as 0.001, not ${loss}`)
  if (!(mbitPerSec > 0)) throw new RangeError(`"mbitPerSec" is more than 0, not ${mbitPerSec}`)
}

/** Returns the place of a site; default the first. @throws RangeError if none has this name */
export const findSiteIndex = ({ names }: Sites, name = names[0]!): number => {
  const place = names.indexOf(name)
  if (place < 0) throw new RangeError(`no site "${name}"; it has ${names.join(", ")}`)
  return place
}

/** Returns the place of a node's site. */
export const getNodeSite = ({ names }: Sites, node: number): number => (node - 1) % names.length

const PACKET_BYTES = 1460
const LOSS_RESOLUTION = 1_000_000_000

/** One direction of a TCP connection between two sites. */
export class WanPath {
  readonly roundTripMs: number
  private readonly loss: number
  private readonly bytesPerMs: number
  /** The time at which all bytes so far have left. */
  private leftMs = 0
  private lastMs = 0

  constructor(sites: Sites, from: number, to: number) {
    const { roundTripMs, loss = 0, mbitPerSec = Number.POSITIVE_INFINITY } = sites
    this.roundTripMs = roundTripMs[from]![to]!
    this.loss = loss
    this.bytesPerMs = this.roundTripMs === 0 ? Number.POSITIVE_INFINITY : 125 * mbitPerSec
  }

  /**
   * Sends bytes, and returns when they arrive. Those of a lost packet take another round trip,
   * because they are sent again. TCP keeps the order, so all later ones wait for them.
   * @param random returns an integer from 0 to `below` - 1
   */
  send(bytes: number, nowMs: number, random: (below: number) => number): number {
    const { roundTripMs, loss, bytesPerMs } = this
    this.leftMs = Math.max(this.leftMs, nowMs) + bytes / bytesPerMs
    const arrives = (1 - loss) ** Math.ceil(bytes / PACKET_BYTES)
    const isLost = loss > 0 && random(LOSS_RESOLUTION) >= arrives * LOSS_RESOLUTION
    const travelMs = roundTripMs * (isLost ? 1.5 : 0.5)
    return (this.lastMs = Math.max(this.lastMs, this.leftMs + travelMs))
  }
}
