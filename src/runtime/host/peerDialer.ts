/**
 * Opens a node's links to its peers over the group's transport.
 *
 * A link normally uses one long-lived stream. With the "unary" transport, it is instead tunneled
 * through ordinary RPCs, which each member sends to the other's address. This file determines what
 * to dial in either case, and rejects peers whose group file specifies the other kind of transport.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { Connection, ConnectionEvents, UnaryEndpoints } from "../../base/ports.ts"
import type { Group } from "../../group/Group.ts"
import { getLinkTarget } from "../../group/hostIdentity.ts"
import type { Channel } from "../../link/channel.ts"
import type { LinkTarget } from "../../link/linkPool.ts"
import type { EndpointOptions } from "../../server/endpoint.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { getMethodId, type MethodId } from "../../wire/messages/message.ts"
import type { Transport, UnaryPeer } from "../transport/Transport.ts"

interface PeerDialerOptions extends Pick<EndpointOptions<Channel>, "self" | "protocols"> {
  readonly group: Group["Service"]
  readonly transport: Transport["Service"]
}

export class PeerDialer {
  private readonly options: PeerDialerOptions
  private readonly names = new Map<MethodId, string>()

  constructor(options: PeerDialerOptions) {
    this.options = options
    for (const { methods } of options.protocols) {
      for (const { fullName } of methods) this.names.set(getMethodId(fullName), fullName)
    }
  }

  /**
   * Returns the target to dial for a member. Groups share a link if their targets have the same
   * `name`. A unary link cannot be shared, because each of its calls names one group and two of
   * that group's nodes, so its `name` includes the group.
   */
  getTarget(node: NodeId, address: string): Omit<LinkTarget, "handshake"> {
    const { group, self } = this.options
    const target = getLinkTarget(group, node)
    if (group.transport !== "unary") return target
    const unary = { group: group.name, from: self, to: node }
    return { ...target, name: `${address} unary ${group.name}`, address, unary }
  }

  /** Opens a connection to a member that is tunneled through unary calls. */
  readonly dial = (
    address: string,
    events: ConnectionEvents,
    endpoints: UnaryEndpoints
  ): Connection => {
    const { transport } = this.options
    return transport.dialUnary!({ ...endpoints, address, methodName: this.methodName }, events)
  }

  /** Returns how to call back a member that connects by unary calls, or the reason to reject it. */
  resolvePeer(endpoints: UnaryEndpoints): UnaryPeer | Goodbye {
    const { group, self } = this.options
    if (endpoints.group !== group.name || endpoints.from !== self) {
      const problem = `wrong recipient: this is node ${self} of group "${group.name}"`
      return rejectWrongGroup(
        `${problem}, not node ${endpoints.from} of "${endpoints.group}"; check the group files`
      )
    }
    if (group.transport !== "unary") return this.rejectTransport(endpoints.to, "unary")
    const address = endpoints.to === self ? undefined : group.addresses.get(endpoints.to)
    if (address !== undefined) return { ...endpoints, address, methodName: this.methodName }
    return rejectWrongGroup(
      `node ${endpoints.to} is not a peer in group "${group.name}"; check its node ID`
    )
  }

  /**
   * Rejects a member whose hello arrives over the wrong transport, or over a unary link that was
   * opened for a different member. Clients, whose node ID is 0, may use any transport.
   */
  check(peerHello: Hello, unary: UnaryEndpoints | undefined): Goodbye | undefined {
    const { group } = this.options
    if (peerHello.node === 0) return undefined
    const isUnary = unary !== undefined
    if (isUnary !== (group.transport === "unary"))
      return this.rejectTransport(peerHello.node, isUnary ? "unary" : "http2")
    if (unary === undefined || unary.to === peerHello.node) return undefined
    return rejectWrongGroup(
      `node ${peerHello.node} is using the link of node ${unary.to}; each node needs its own link`
    )
  }

  private rejectTransport(node: NodeId, transport: string): Goodbye {
    const problem =
      `transport mismatch: node ${node} uses "${transport}", ` +
      `expected "${this.options.group.transport}"`
    return rejectWrongGroup(`${problem}; set "transport" to the same value in every group file`)
  }

  private readonly methodName = (method: MethodId): string | undefined => this.names.get(method)
}

const rejectWrongGroup = (detail: string): Goodbye => ({ code: "wrong_group", detail })
