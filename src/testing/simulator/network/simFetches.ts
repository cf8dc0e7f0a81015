import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { FetchResult, PeerFetch } from "../../../server/transfer/download.ts"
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
export class SimFetches {
  private readonly time: VirtualTime
  private readonly network: Pick<Network, "isUp">
  /** The servers of each node. A Byzantine node that runs as two copies (twins.ts) has two. */
  private readonly servers = new Map<NodeId, Map<object, ServeFetch>>()
  private delayLimitMs: number | undefined

  constructor(time: VirtualTime, network: Pick<Network, "isUp">) {
    this.time = time
    this.network = network
  }

  attach(node: NodeId, server: object, serve: ServeFetch): void {
    const servers = this.servers.get(node) ?? new Map<object, ServeFetch>()
    this.servers.set(node, servers.set(server, serve))
  }

  detach(node: NodeId, server: object): void {
    this.servers.get(node)?.delete(server)
  }

  /** Limits the delay of all later requests and responses. */
  limitDelay(ms: number): void {
    this.delayLimitMs = ms
  }

  /** @param done called at most once, and never synchronously */
  request(from: NodeId, fetch: PeerFetch, random: Prng, done: (result: FetchResult) => void): void {
    const { peer } = fetch
    const broken = (): boolean => {
      if (this.network.isUp(from, peer)) return false
      // Half of the failures are reported. In the other half, the requester must time out.
      if (random.chance(500)) this.time.after(random.below(100), () => done(UNREACHABLE))
      return true
    }
    this.after(random, () => {
      const servers = [...(this.servers.get(peer)?.values() ?? [])]
      if (broken() || servers.length === 0) return
      const answer = random.pick(servers)(from, fetch)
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

const UNREACHABLE: FetchResult = { kind: "unreachable" }
