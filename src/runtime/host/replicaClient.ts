/**
 * Lets a node act as a client of its own group, on behalf of its handlers or of standard gRPC and
 * Connect clients.
 *
 * The client needs a channel to each member. Channels to peers share the node's existing links to
 * those peers, and the channel to the node itself is in process.
 */

import { type ANONYMOUS_CLIENTS, LOCAL_CLIENT } from "../../base/clientNames.ts"
import { mark } from "../../base/coverageMark.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallPort, CallSpec, EndCall } from "../../client/callTypes.ts"
import type { Group } from "../../group/Group.ts"
import type { GroupPlan } from "../../group/groupPlan.ts"
import type { Channel } from "../../link/channel.ts"
import type { ReplicaEndpoint } from "../../server/endpoint.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { ClientMessage } from "../../wire/messages/message.ts"
import type { ChannelOpener } from "../client/epochClient.ts"
import { GroupClient, type GroupClientOptions } from "../client/groupClient.ts"
import type { ClientChannel, ClientChannelOptions } from "../client/linkChannel.ts"
import { makeSiblingOpener } from "../client/sharedChannel.ts"
import { makeClock } from "../transport/clocks.ts"

type Endpoint = ReplicaEndpoint<Channel>

export interface ReplicaClientOptions extends Omit<GroupClientOptions, "group" | "open"> {
  readonly self: NodeId
  /** Returns the epoch in which new calls start. */
  readonly getPlan: () => GroupPlan
  /** Returns the node's endpoint in an epoch, or why it will never have one. */
  readonly getEndpoint: (group: Group["Service"]) => Endpoint | Goodbye | undefined
  /**
   * The name under which this node accounts for the client's calls. Handlers and anonymous clients
   * have different names and thus separate quotas, so anonymous calls cannot starve the handlers.
   */
  readonly name: typeof LOCAL_CLIENT | typeof ANONYMOUS_CLIENTS
}

export class ReplicaClient implements CallPort {
  readonly usesRealTime = true
  private readonly options: ReplicaClientOptions
  /** Created on first use. */
  private client: GroupClient | undefined
  private closed = false

  constructor(options: ReplicaClientOptions) {
    this.options = options
  }

  get system(): CallPort["system"] {
    return (this.client === undefined ? this.options.getPlan() : this.getClient()).system
  }

  start<R, A>(spec: CallSpec<R, A>): EndCall {
    if (this.options.name === LOCAL_CLIENT) mark("feature: nested calls")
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
    const plan = this.options.getPlan()
    this.client ??= this.open(plan)
    if (!this.closed) this.client.moveTo(plan)
    return this.client
  }

  private open({ group }: GroupPlan): GroupClient {
    const client = new GroupClient({ ...this.options, group, open: this.openChannel })
    if (this.closed) client.close()
    return client
  }

  private readonly openChannel: ChannelOpener = (group, member, options) => {
    const { self, name } = this.options
    const getEndpoint = () => this.options.getEndpoint(group)
    if (member === self || isGoodbye(getEndpoint()))
      return new LocalChannel(getEndpoint, name, options)
    const getMain = () => (getEndpoint() as Endpoint | undefined)?.channelTo(member)
    return makeSiblingOpener(makeClock(), getMain)(group, member, options)
  }
}

const isGoodbye = (value: object | undefined): value is Goodbye =>
  value !== undefined && "code" in value

/** An in-process channel from a node to itself. In an epoch without the node, it only refuses. */
class LocalChannel implements ClientChannel {
  private readonly getEndpoint: () => Endpoint | Goodbye | undefined
  private readonly name: string
  private readonly options: ClientChannelOptions
  /** The endpoint, and the number by which it addresses replies, while the channel is open. */
  private opened: { readonly endpoint: Endpoint; readonly route: number } | undefined

  constructor(
    getEndpoint: LocalChannel["getEndpoint"],
    name: string,
    options: ClientChannelOptions
  ) {
    this.getEndpoint = getEndpoint
    this.name = name
    this.options = options
    // The client cannot handle a refusal while it is still opening its channels.
    if (!isGoodbye(getEndpoint())) this.tick()
  }
  get isOpen(): boolean {
    return this.opened !== undefined
  }
  send(message: ClientMessage): boolean {
    this.opened?.endpoint.handleClientMessage(this.opened.route, message, this.name)
    return this.isOpen
  }
  /** Opens the channel as soon as the node is ready for clients, and closes it with the epoch. */
  tick(): void {
    const { options } = this
    const endpoint = this.opened?.endpoint ?? this.getEndpoint()
    if (endpoint === undefined) return
    if (isGoodbye(endpoint)) return options.onDown(endpoint.detail, endpoint)
    const refusal = endpoint.notReadyReason
    if (refusal === undefined && !this.isOpen) {
      this.opened = { endpoint, route: endpoint.openRoute({ send: options.onReply }) }
      options.onUp(endpoint.makeHello())
    } else if (refusal !== undefined && this.isOpen) {
      this.close()
      options.onDown(refusal.detail, refusal)
    }
  }
  close(): void {
    this.opened?.endpoint.closeRoute(this.opened.route)
    this.opened = undefined
  }
}
