import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { FetchResult, PeerFetch } from "../../../replica/transfer/download.ts"
import type { FetchRange, RangeReply } from "../../../replica/transfer/offers.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { Network } from "./simNetwork.ts"

/** Answers a fetch; `undefined`: never. */
export type ServeFetch = (peer: NodeId, range: FetchRange) => RangeReply | undefined

/** A request or an answer takes 1 to this many ms. Some are slow, and some time out. */
const DELAY_MS_MAX = 20
const SLOW_PER_MILLE = 50
const SLOW_MS_MAX = 3_000

/** Carries fetches, which are calls beside the links. They fail when the link of the two breaks. */
export class SimFetches {
  private readonly time: VirtualTime
  private readonly network: Pick<Network, "isUp">
  /** Servers by node. Twins are two servers of one node. */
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

  /** From now on, a request or an answer takes at most this many milliseconds. */
  limitDelay(ms: number): void {
    this.delayLimitMs = ms
  }

  /** @param done at most once, and never within this call */
  request(from: NodeId, ask: PeerFetch, random: Prng, done: (result: FetchResult) => void): void {
    const { peer } = ask
    const broken = (): boolean => {
      if (this.network.isUp(from, peer)) return false
      // Half of the breaks are noticed.
      if (random.chance(500)) this.time.after(random.below(100), () => done(UNREACHABLE))
      return true
    }
    this.after(random, () => {
      const servers = [...(this.servers.get(peer)?.values() ?? [])]
      if (broken() || servers.length === 0) return
      const answer = random.pick(servers)(from, ask)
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
