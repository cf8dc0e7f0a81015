/**
 * Implements `ClientChannel`, through which a client talks to one node, on top of a link.
 *
 * A `Channel` is lost when its link breaks. A `LinkChannel` outlives such failures: it sends on
 * whichever `Channel` is currently open, and reports each change through `onUp` and `onDown`.
 */
import type { Limits } from "../../base/limits.ts"
import type { Group } from "../../group/Group.ts"
import { checkIdentity } from "../../group/hostIdentity.ts"
import type { Channel } from "../../link/channel.ts"
import type { PersistentChannelPort } from "../../link/linkPool.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { ClientMessage, Message, Reply } from "../../wire/messages/message.ts"

/** A client's channel to one node. */
export interface ClientChannel {
  /** Whether the channel is connected. */
  readonly isOpen: boolean
  /** Sends a message. Returns false if the channel is down. */
  readonly send: (message: ClientMessage) => boolean
  /** Reopens the channel if it is down. The client calls it every `tickMs`. */
  readonly tick: () => void
  /** Closes the channel. */
  readonly close: () => void
}
/** The options and callbacks of a {@link ClientChannel}. */
export interface ClientChannelOptions {
  /** The handshake message that the client sends to the node. */
  readonly hello: Hello
  readonly limits: Limits
  /**
   * Checks the node's hello. Returns the reason to reject the node, or `undefined` to accept it.
   */
  readonly check: (theirs: Hello) => Goodbye | undefined
  /** Called with the node's hello when the channel has opened. */
  readonly onUp: (theirs: Hello) => void
  /** Called when the channel goes down. `goodbye` is set if one side rejected the other. */
  readonly onDown: (why: string, goodbye?: Goodbye) => void
  /** Called for each reply from the node. */
  readonly onReply: (reply: Reply) => void
}

/** A channel that reopens itself after every disconnection, until it is closed. */
export interface ReconnectingChannel {
  readonly tick?: () => void
  readonly close: (goodbye: Goodbye) => void
}
interface LinkChannelOptions extends ClientChannelOptions {
  readonly group: Group["Service"]
  /** Opens the underlying channel, and keeps reopening it. Its events are reported to `port`. */
  readonly openReconnecting: (port: PersistentChannelPort) => ReconnectingChannel
}

export const CLIENT_CLOSING: Goodbye = { code: "canceled", detail: "client is closing" }

export class LinkChannel implements ClientChannel {
  private readonly reconnecting: ReconnectingChannel
  private channel: Channel | undefined

  constructor(options: LinkChannelOptions) {
    const { hello, group } = options
    this.reconnecting = options.openReconnecting({
      hello: () => hello,
      check: (peerHello, { session }) =>
        options.check(peerHello) ?? checkIdentity(group, peerHello, session),
      onOpen: (channel, peerHello) => {
        this.channel = channel
        options.onUp(peerHello)
      },
      receive: (channel, message: Message) => {
        options.onReply(message as Reply)
        channel.release()
      },
      onClose: (channel, end) => {
        // Ignore the closing of an old channel if a newer channel has already replaced it.
        if (this.channel !== channel && this.channel !== undefined) return
        this.channel = undefined
        options.onDown(end.text, end.goodbye)
      },
      onDialFailed: (end) => options.onDown(end.text, end.goodbye)
    })
  }
  get isOpen(): boolean {
    return this.channel !== undefined
  }
  send(message: ClientMessage): boolean {
    if (this.channel === undefined) return false
    this.channel.send(message)
    return true
  }
  tick(): void {
    this.reconnecting.tick?.()
  }
  close(): void {
    this.reconnecting.close(CLIENT_CLOSING)
  }
}
