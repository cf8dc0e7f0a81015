/**
 * Simulates a Byzantine node as twins: two correct copies that share an ID but have separate disks.
 * Each peer and client is connected to one copy at a time. The pair therefore equivocates and
 * forgets its votes, while sending only messages that the protocol itself produces.
 *
 * @source Bano, Sonnino, Chursin, Perelman, Li, Ching, Malkhi: Twins: BFT Systems Made Robust,
 * OPODIS 2021
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { EndpointChannel } from "../../../server/endpoint.ts"
import type { Hello } from "../../../wire/channelHello.ts"
import { type Endpoint, getEndpoint, type PortFactory, type SimPort } from "../network/endpoints.ts"
import type { ReplicaNetwork } from "../network/simNetwork.ts"

/** The probability that a peer that reconnects reaches the same copy as before. */
const SAME_COPY_PER_MILLE = 900

export class Twins {
  private readonly network: ReplicaNetwork
  private readonly node: NodeId
  private readonly random: Prng
  /** The ports of running copies. */
  private readonly copies: [PortFactory | undefined, PortFactory | undefined] = [
    undefined,
    undefined
  ]
  private readonly channels = new Map<EndpointChannel, 0 | 1>()
  /** The copy to which each endpoint was last connected. */
  private readonly lastCopies = new Map<Endpoint, 0 | 1>()
  /** The assignment of the last partition. Before any, endpoints are assigned at random. */
  private getCopy: ((end: Endpoint) => 0 | 1) | undefined

  constructor(network: ReplicaNetwork, node: NodeId, random: Prng) {
    this.network = network
    this.node = node
    this.random = random
  }

  /** Returns one copy's view of the network. */
  copy(copy: 0 | 1): ReplicaNetwork {
    return {
      attach: (node, portTo) => {
        const alone = this.copies[1 - copy] === undefined
        this.copies[copy] = portTo
        if (alone) this.network.attach(node, (dialled) => this.port(dialled))
      },
      detach: () => this.detach(copy),
      send: (from, to, bytes, kind) => this.network.send(from, to, bytes, kind)
    }
  }

  /**
   * Connects each side of a partition to a different copy. The side with `actor`, the node whose
   * step triggered the partition, keeps that node's copy. The other copy may not know of the step.
   */
  divide(isInside: (end: Endpoint) => boolean, actor: NodeId): void {
    const own = this.lastCopies.get(actor) ?? 0
    this.getCopy = (end) => (isInside(end) === isInside(actor) ? own : own === 0 ? 1 : 0)
    for (const [channel, copy] of [...this.channels]) {
      if (copy !== this.choose(channel.peerHello!))
        channel.close({ code: "not_ready", detail: "the other twin takes over" })
    }
  }

  private detach(copy: 0 | 1): void {
    this.copies[copy] = undefined
    if (this.copies[1 - copy] === undefined) {
      this.channels.clear()
      return this.network.detach(this.node)
    }
    for (const [channel, owner] of this.channels) {
      if (owner !== copy) continue
      this.channels.delete(channel)
      channel.close({ code: "not_ready", detail: "one of the twins has exited" })
    }
  }

  private port(dialled: Endpoint | undefined): SimPort {
    const portOf = (channel: EndpointChannel): SimPort | undefined => {
      const copy = this.channels.get(channel)
      return copy === undefined ? undefined : this.copies[copy]?.(dialled)
    }
    return {
      // Peers always see the first running copy's hello, so they cannot tell the two disks apart.
      hello: (peerHello) => (this.copies[0] ?? this.copies[1])!(dialled).hello(peerHello),
      check: (peerHello, channel) => {
        this.channels.set(channel, this.choose(peerHello))
        // The peer may have received more messages from the other copy than this copy has sent.
        // Hide that number, or this copy would conclude that its WAL is stale and shut down.
        return portOf(channel)!.check({ ...peerHello, receivedSequence: 0 }, channel)
      },
      onOpen: (channel, peerHello) => portOf(channel)?.onOpen(channel, peerHello),
      receive: (channel, message) => portOf(channel)?.receive(channel, message),
      onFragment: (channel, bytes) => portOf(channel)?.onFragment?.(channel, bytes),
      onClose: (channel, end) => {
        portOf(channel)?.onClose(channel, end)
        this.channels.delete(channel)
      }
    }
  }

  private choose(peerHello: Hello): 0 | 1 {
    const peer = getEndpoint(peerHello)
    const last = this.lastCopies.get(peer)
    const drawn = this.random.chance(500) ? 0 : 1
    const sticky = last !== undefined && this.random.chance(SAME_COPY_PER_MILLE) ? last : drawn
    const wanted = this.getCopy?.(peer) ?? sticky
    const copy = this.copies[wanted] === undefined ? ((1 - wanted) as 0 | 1) : wanted
    this.lastCopies.set(peer, copy)
    return copy
  }
}
