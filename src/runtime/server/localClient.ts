/**
 * A node as a client of its own group: for the Effects of its handlers, and for plain clients. Its
 * calls use the links that it has with the other members, and reach the node itself without one.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { CallPort, CallSpec } from "../../client/callTypes.ts"
import type { Channel } from "../../link/link.ts"
import type { GroupNode } from "../../replica/endpoint.ts"
import type { ITSELF, PLAIN_CLIENTS } from "../../server/sessions.ts"
import type { ClientMessage } from "../../wire/messages/message.ts"
import { GroupClient, type GroupClientOptions } from "../client/groupClient.ts"
import { openBeside } from "../client/sharedChannel.ts"
import { makeClock } from "../transport/clocks.ts"
import type { NodeChannel, NodeChannelOptions } from "../transport/Transport.ts"

export interface NodeClientOptions extends GroupClientOptions {
  readonly node: GroupNode<Channel>
  readonly self: NodeId
  /** For quotas at the node itself. So no plain client takes the room of the node's handlers. */
  readonly name: typeof ITSELF | typeof PLAIN_CLIENTS
}

export class NodeClient implements CallPort {
  private readonly options: NodeClientOptions
  /** Made with the first call. */
  private client: GroupClient | undefined
  private closed = false

  constructor(options: NodeClientOptions) {
    this.options = options
  }

  get system(): CallPort["system"] {
    return this.options.group.system
  }

  start<R, A>(spec: CallSpec<R, A> & { readonly name?: string }): () => void {
    return this.opened().start(spec)
  }
  nodes(): ReturnType<CallPort["nodes"]> {
    return this.opened().nodes()
  }

  /** Fails open calls, and every later one, with `cancelled`. */
  close(): void {
    this.closed = true
    this.client?.close()
  }

  private opened(): GroupClient {
    return (this.client ??= this.open())
  }

  private open(): GroupClient {
    const { group, node, self, name, signer } = this.options
    const client = new GroupClient({
      ...this.options,
      follows: false,
      // On other links than plaintext ones a channel must show the key of its host.
      signer: group.links === "plaintext" ? undefined : signer,
      open: (_, member, options) =>
        member === self
          ? new LocalChannel(node, name, options)
          : openBeside(makeClock(), () => node.channelTo(member))(group, member, options)
    })
    if (this.closed) client.close()
    return client
  }
}

/** The channel of a node to itself. */
class LocalChannel implements NodeChannel {
  private readonly node: GroupNode<Channel>
  private readonly name: string
  private readonly options: NodeChannelOptions
  private route = 0

  constructor(node: GroupNode<Channel>, name: string, options: NodeChannelOptions) {
    this.node = node
    this.name = name
    this.options = options
    this.tick()
  }
  get isOpen(): boolean {
    return this.route !== 0
  }
  send(message: ClientMessage): boolean {
    if (!this.isOpen) return false
    this.node.fromRoute(this.route, message, this.name)
    return true
  }
  /** Opens once the node takes clients. */
  tick(): void {
    if (this.isOpen || this.node.starting !== undefined) return
    this.route = this.node.openRoute({ send: this.options.reply })
    this.options.up(this.node.hello())
  }
  close(): void {
    this.node.closeRoute(this.route)
    this.route = 0
  }
}
