import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { FetchRange, RangeReply } from "../../../server/transfer/offers.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { Network } from "./simNetwork.ts"

/** Returns the response to a fetch, or `undefined` to leave the fetch unanswered. */
export type ServeFetch = (peer: NodeId, range: FetchRange) => RangeReply | undefined

/** The maximum delay of an ordinary request or response. A slow one may cause a timeout. */
const DELAY_MS_MAX = 20
const SLOW_PER_MILLE = 50
const SLOW_MS_MAX = 3_000

/**
 * Simulates the requests with which a lagging node downloads a snapshot from a peer. These requests
 * bypass the simulated network, but they fail while the two nodes are disconnected.
 */
export class SimFetches<Server = ServeFetch> {
  private readonly time: VirtualTime
  private readonly network: Pick<Network, "isUp">
  private readonly servers = new Map<NodeId, Server>()
  private delayLimitMs: number | undefined

  constructor(time: VirtualTime, network: Pick<Network, "isUp">) {
    this.time = time
    this.network = network
  }

  attach(node: NodeId, server: Server): void {
    this.servers.set(node, server)
  }

  detach(node: NodeId): void {
    this.servers.delete(node)
  }

  /** Limits the delay of all later requests and responses. */
  limitDelay(ms: number): void {
    this.delayLimitMs = ms
  }

  /**
   * @param serve returns the response, or `undefined` to leave the request unanswered
   * @param done called at most once and never synchronously, with `undefined` after a failure
   */
  exchange<A>(
    from: NodeId,
    peer: NodeId,
    random: Prng,
    serve: (server: Server) => A | undefined,
    done: (result: A | undefined) => void
  ): void {
    const broken = (): boolean => {
      if (this.network.isUp(from, peer)) return false
      // Half of the failures are reported. In the other half, the requester must time out.
      if (random.chance(500)) this.time.after(random.below(100), () => done(undefined))
      return true
    }
    this.after(random, () => {
      const server = this.servers.get(peer)
      if (broken() || server === undefined) return
      const answer = serve(server)
      if (answer === undefined) return
      this.after(random, () => {
        if (!broken()) done(answer)
      })
    })
  }

  private after(random: Prng, then: () => void): void {
    const slow = random.chance(SLOW_PER_MILLE)
    const delayMsMax = this.delayLimitMs ?? (slow ? SLOW_MS_MAX : DELAY_MS_MAX)
    this.time.after(1 + random.below(delayMsMax), then)
  }
}
