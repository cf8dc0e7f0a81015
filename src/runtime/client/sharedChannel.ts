/**
 * Lets a node call its peers as a client, without opening more connections.
 *
 * A node already has a link to each peer, and a link can multiplex several channels. The node's
 * *main channel* carries its protocol messages. Client calls use a *sibling channel*, which is a
 * second channel on the same link.
 */
import type { Clock } from "../../base/ports.ts"
import type { Channel } from "../../link/channel.ts"
import type { PersistentChannelPort } from "../../link/linkPool.ts"
import { Backoff, type BackoffOptions } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { randomInt } from "../transport/clocks.ts"
import type { ChannelOpener } from "./epochClient.ts"
import { LinkChannel, type ReconnectingChannel } from "./linkChannel.ts"

/**
 * Returns a function that opens sibling channels. If the main channel moves to a new link, for
 * example after a reconnection, the sibling closes and reopens on that link.
 *
 * @param getMain returns the current main channel, or `undefined` while the peer is disconnected
 */
export const makeSiblingOpener =
  (clock: Clock, getMain: () => Channel | undefined): ChannelOpener =>
  (group, _, options) => {
    const backoff = { limits: options.limits, clock, random: randomInt }
    const openReconnecting = (port: PersistentChannelPort) =>
      new SiblingChannel(getMain, port, backoff)
    return new LinkChannel({ ...options, group, openReconnecting })
  }

const LINK_REPLACED: Goodbye = { code: "replaced", detail: "replaced by a newer link" }

class SiblingChannel implements ReconnectingChannel {
  private readonly getMain: () => Channel | undefined
  private readonly port: PersistentChannelPort
  private readonly options: BackoffOptions
  private readonly backoff: Backoff
  private main: Channel | undefined
  private channel: Channel | undefined

  constructor(
    getMain: () => Channel | undefined,
    port: PersistentChannelPort,
    options: BackoffOptions
  ) {
    this.getMain = getMain
    this.options = options
    this.backoff = new Backoff(options)
    this.port = {
      ...port,
      onOpen: (channel, peerHello) => {
        this.backoff.reset()
        port.onOpen(channel, peerHello)
      },
      onClose: (channel, end) => {
        if (this.channel === channel) {
          this.channel = undefined
          this.backoff.next(end.goodbye)
        }
        port.onClose(channel, end)
      }
    }
    this.tick()
  }

  tick(): void {
    const main = this.getMain()
    if (main === undefined) return
    if (main !== this.main) {
      this.main = main
      this.channel?.close(LINK_REPLACED)
    } else if (this.channel !== undefined || this.options.clock.nowMs() < this.backoff.dueMs) return
    const channel = main.openSibling(this.port)
    if (!channel.isClosed) this.channel = channel
  }

  close(goodbye: Goodbye): void {
    this.channel?.close(goodbye)
  }
}
