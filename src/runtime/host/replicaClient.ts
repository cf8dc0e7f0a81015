/**
 * Lets a node act as a client of its own group, on behalf of its handlers or of standard gRPC and
 * Connect clients.
 *
 * The client needs a channel to each member. Channels to peers share the node's existing links to
 * those peers, and the channel to the node itself is in process.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { CallPort, CallSpec } from "../../client/callTypes.ts"
import type { Channel } from "../../link/channel.ts"
import type { ReplicaEndpoint } from "../../server/endpoint.ts"
import type { ANONYMOUS_CLIENTS, LOCAL_CLIENT } from "../../server/engine/calls/sessions.ts"
import type { ClientMessage } from "../../wire/messages/message.ts"
import { GroupClient, type GroupClientOptions } from "../client/groupClient.ts"
import type { ClientChannel, ClientChannelOptions } from "../client/linkChannel.ts"
import { makeSiblingOpener } from "../client/sharedChannel.ts"
import { makeClock } from "../transport/clocks.ts"

export interface ReplicaClientOptions extends GroupClientOptions {
  readonly endpoint: ReplicaEndpoint<Channel>
  readonly self: NodeId
  /**
   * The name under which this node accounts for the client's calls. Handlers and anonymous clients
   * have different names and thus separate quotas, so anonymous calls cannot starve the handlers.
   */
  readonly name: typeof LOCAL_CLIENT | typeof ANONYMOUS_CLIENTS
}

export class ReplicaClient implements CallPort {
  private readonly options: ReplicaClientOptions
  /** Created on first use. */
  private client: GroupClient | undefined
  private closed = false

  constructor(options: ReplicaClientOptions) {
    this.options = options
  }

  get system(): CallPort["system"] {
    return this.options.group.system
  }

  start<R, A>(spec: CallSpec<R, A>): () => void {
    return this.getClient().start(spec)
  }
  nodes(): ReturnType<CallPort["nodes"]> {
    return this.getClient().nodes()
  }

  /** Fails pending and future calls with `canceled`. */
  close(): void {
    this.closed = true
    this.client?.close()
  }

  private getClient(): GroupClient {
    return (this.client ??= this.open())
  }

  private open(): GroupClient {
    const { group, endpoint, self, name, signer } = this.options
    const client = new GroupClient({
      ...this.options,
      followsEpochs: false,
      // The client shares the node's links. If they are encrypted, a peer accepts the client only
      // if it claims the key with which the node authenticated, so use the node's own signer.
      signer: group.security === "plaintext" ? undefined : signer,
      open: (_, member, options) =>
        member === self
          ? new LocalChannel(endpoint, name, options)
          : makeSiblingOpener(makeClock(), () => endpoint.channelTo(member))(group, member, options)
    })
    if (this.closed) client.close()
    return client
  }
}

/** An in-process channel from a node to itself. */
class LocalChannel implements ClientChannel {
  private readonly endpoint: ReplicaEndpoint<Channel>
  private readonly name: string
  private readonly options: ClientChannelOptions
  /** The number by which the node addresses replies to this channel, or 0 while it is closed. */
  private route = 0

  constructor(endpoint: ReplicaEndpoint<Channel>, name: string, options: ClientChannelOptions) {
    this.endpoint = endpoint
    this.name = name
    this.options = options
    this.tick()
  }
  get isOpen(): boolean {
    return this.route !== 0
  }
  send(message: ClientMessage): boolean {
    if (!this.isOpen) return false
    this.endpoint.handleClientMessage(this.route, message, this.name)
    return true
  }
  /** Opens the channel as soon as the node is ready for clients. */
  tick(): void {
    if (this.isOpen || this.endpoint.notReadyReason !== undefined) return
    this.route = this.endpoint.openRoute({ send: this.options.onReply })
    this.options.onUp(this.endpoint.makeHello())
  }
  close(): void {
    this.endpoint.closeRoute(this.route)
    this.route = 0
  }
}
