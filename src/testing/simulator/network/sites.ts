/** A wide-area network model, shared by the simulator and by benchmarks of real processes. */

/**
 * A wide-area network topology. Nodes are assigned to the sites round-robin, starting with node 1
 * at the first site.
 * @inline
 */
export interface Sites {
  /** The names of the sites, such as `["virginia", "dublin"]`. */
  readonly names: ReadonlyArray<string>
  /**
   * The round-trip times in milliseconds, with one row and one column per site:
   * `[[0, 70], [70, 0]]`. An entry of 0 means a local network, which `mbitPerSec` does not limit.
   */
  readonly roundTripMs: ReadonlyArray<ReadonlyArray<number>>
  /**
   * The packet loss rate: at least 0 and less than 1. A lost packet costs an extra round trip.
   * @defaultValue 0
   */
  readonly loss?: number
  /**
   * The bandwidth of each connection in each direction, in megabits per second.
   * @defaultValue unlimited
   */
  readonly mbitPerSec?: number
  /**
   * The bandwidth of each node's uplink, in megabits per second. All of a node's connections share
   * it in FIFO order, even within a site. Downlinks and the uplinks of clients are unlimited.
   * @defaultValue unlimited
   */
  readonly nodeMbitPerSec?: number
}

/** @throws RangeError if the topology is incomplete or contains an out-of-range value */
export const checkSites = (sites: Sites): void => {
  const { names, roundTripMs, loss = 0, mbitPerSec = 1, nodeMbitPerSec = 1 } = sites
  const isSquare = [roundTripMs, ...(roundTripMs ?? [])].every(
    (row) => row?.length === names.length
  )
  if (!isSquare || roundTripMs.flat().some((ms) => !(ms >= 0)))
    throw new RangeError(
      "invalid roundTripMs: expected a square matrix of times, with one row per entry of names"
    )
  if (!(loss >= 0 && loss < 1))
    throw new RangeError(
      `invalid loss ${loss}: expected a fraction of packets below 1, such as 0.001`
    )
  for (const [name, value] of Object.entries({ mbitPerSec, nodeMbitPerSec })) {
    if (!(value > 0)) throw new RangeError(`invalid ${name} ${value}: expected a positive number`)
  }
}

/**
 * Returns the index of the named site, which defaults to the first site.
 *
 * @throws RangeError if no site has this name
 */
export const findSiteIndex = ({ names }: Sites, name = names[0]!): number => {
  const index = names.indexOf(name)
  if (index < 0) throw new RangeError(`unknown site "${name}": expected one of ${names.join(", ")}`)
  return index
}

/** Returns the index of a node's site. */
export const getNodeSite = ({ names }: Sites, node: number): number => (node - 1) % names.length

const PACKET_BYTES = 1460
const LOSS_RESOLUTION = 1_000_000_000

/** A FIFO queue that transmits bytes at a fixed rate. */
class Transmitter {
  private readonly bytesPerMs: number
  private busyUntilMs = 0

  constructor(mbitPerSec = Number.POSITIVE_INFINITY) {
    this.bytesPerMs = 125 * mbitPerSec
  }

  /** Queues bytes, and returns the time at which the last of them is transmitted. */
  send(bytes: number, nowMs: number): number {
    return (this.busyUntilMs = Math.max(this.busyUntilMs, nowMs) + bytes / this.bytesPerMs)
  }
}

/** Returns the uplink that all paths from a node share, or `undefined` if it is unlimited. */
export type Uplinks = (node: number) => Transmitter | undefined

export const makeUplinks = (sites: Sites | undefined): Uplinks => {
  const uplinks = new Map<number, Transmitter>()
  return (node) => {
    if (sites?.nodeMbitPerSec === undefined) return undefined
    if (!uplinks.has(node)) uplinks.set(node, new Transmitter(sites.nodeMbitPerSec))
    return uplinks.get(node)
  }
}

/** One direction of a TCP connection between two sites. */
export class WanPath {
  readonly roundTripMs: number
  private readonly loss: number
  private readonly connection: Transmitter
  private readonly uplink: Transmitter | undefined
  private lastMs = 0

  constructor(sites: Sites, from: number, to: number, uplink?: Transmitter) {
    const { roundTripMs, loss = 0, mbitPerSec } = sites
    this.roundTripMs = roundTripMs[from]![to]!
    this.loss = loss
    this.connection = new Transmitter(this.roundTripMs === 0 ? undefined : mbitPerSec)
    this.uplink = uplink
  }

  /**
   * Sends bytes and returns their arrival time. Retransmitting a lost packet takes an extra round
   * trip, and also delays all later bytes (head-of-line blocking).
   *
   * @param random returns an integer from 0 to `below` - 1
   * @param heldUntilMs the time until which a fault holds the bytes, without blocking the uplink
   */
  send(
    bytes: number,
    nowMs: number,
    random: (below: number) => number,
    heldUntilMs = nowMs
  ): number {
    const { roundTripMs, loss, connection, uplink } = this
    const sentMs = Math.max(connection.send(bytes, heldUntilMs), uplink?.send(bytes, nowMs) ?? 0)
    const deliveryProbability = (1 - loss) ** Math.ceil(bytes / PACKET_BYTES)
    const isLost = loss > 0 && random(LOSS_RESOLUTION) >= deliveryProbability * LOSS_RESOLUTION
    const travelMs = roundTripMs * (isLost ? 1.5 : 0.5)
    return (this.lastMs = Math.max(this.lastMs, sentMs + travelMs))
  }
}
