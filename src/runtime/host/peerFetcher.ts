/**
 * Performs the I/O for state transfer (src/server/transfer). It downloads snapshots and their
 * content-addressed parts from other members, and serves the same requests for them.
 *
 * Transfers use their own connections instead of the link between two members, so they must be
 * authenticated separately. Each member sends a token in its hello on the link, and the peer
 * presents that token with every request. If the link is encrypted, each response is also encrypted
 * and authenticated, with a key derived from the link's handshake.
 */
import { timingSafeEqual } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Channel } from "../../link/channel.ts"
import type { EndpointOptions, ReplicaEndpoint } from "../../server/endpoint.ts"
import type { FetchResult, PeerFetch } from "../../server/transfer/download.ts"
import {
  type FetchCredential,
  makePlaintextCredential,
  makeSealedCredential
} from "../../server/transfer/fetchCipher.ts"
import type { RangeReply } from "../../server/transfer/offers.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Group } from "../group/Group.ts"
import type { FetchCall, FetchChannel, Transport } from "../transport/Transport.ts"

const UNREACHABLE: FetchResult = { kind: "unreachable" }

interface PeerFetcherOptions extends Pick<EndpointOptions<Channel>, "self" | "limits"> {
  readonly group: Group["Service"]
  readonly transport: Transport["Service"]
}

export class PeerFetcher {
  private readonly options: PeerFetcherOptions
  private readonly getNode: () => ReplicaEndpoint<Channel>
  private readonly channels = new Map<NodeId, FetchChannel>()
  private stopped = false

  constructor(options: PeerFetcherOptions, getNode: () => ReplicaEndpoint<Channel>) {
    this.options = options
    this.getNode = getNode
  }

  readonly request = ({ id, peer, ...range }: PeerFetch): void => {
    if (this.stopped) return
    const { group, self } = this.options
    const onResult = (id: number, result: FetchResult): void =>
      this.getNode().core.transfer.handleResult(id, result)
    const credential = this.getCredential(peer, "peerHello")
    // The core is calling this function and is not reentrant, so report the failure asynchronously.
    if (credential === undefined) return void setImmediate(onResult, id, UNREACHABLE)
    const call = { groupDigest: group.digest, node: self, token: credential.token, ...range }
    this.channelTo(peer).request(call, (result) => {
      if (result.kind !== "ok") return onResult(id, result)
      const bytes = credential.open(range, result.bytes)
      // If the response fails authentication, an on-path attacker may have altered it. Treat the
      // member as unreachable, not as having sent invalid data.
      onResult(id, bytes === undefined ? UNREACHABLE : { kind: "ok", bytes })
    })
  }

  readonly serve = ({ node, token, ...range }: FetchCall): RangeReply | Goodbye => {
    const credential = this.getCredential(node, "localHello")
    if (credential === undefined || !timingSafeEqual(credential.token, token))
      return { code: "unauthenticated", detail: `invalid state transfer token for node ${node}` }
    const reply = this.getNode().core.transfer.serve(node, range)
    if (reply.kind !== "ok") return reply
    return { kind: "ok", bytes: credential.seal(range, reply.bytes) }
  }

  stop(): void {
    this.stopped = true
    for (const channel of this.channels.values()) channel.close()
  }

  /** @param hello the hello of the side that serves the request, which contains the token */
  private getCredential(
    member: NodeId,
    hello: "localHello" | "peerHello"
  ): FetchCredential | undefined {
    const { transport } = this.options
    const link = this.getNode().channelTo(member)
    const token = link?.[hello]?.fetchToken
    if (token === undefined) return undefined
    const auth = link!.session?.auth
    return auth
      ? makeSealedCredential(transport.crypto!, auth.exporter, token)
      : makePlaintextCredential(token)
  }

  private channelTo(peer: NodeId): FetchChannel {
    const { group, transport, limits } = this.options
    let channel = this.channels.get(peer)
    if (channel === undefined) {
      channel = transport.openFetchChannel(group.addresses.get(peer)!, limits, group.keys.get(peer))
      this.channels.set(peer, channel)
    }
    return channel
  }
}
