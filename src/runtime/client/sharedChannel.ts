/** Lets a node call its peers as a client over the links that it already has with them. */
import type { Clock } from "../../base/ports.ts"
import type { Channel } from "../../link/channel.ts"
import type { PersistentChannelPort } from "../../link/linkPool.ts"
import { Backoff, type BackoffOptions } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { randomInt } from "../transport/clocks.ts"
import type { ChannelOpener } from "./epochClient.ts"
import { LinkChannel, type ReconnectingChannel } from "./linkChannel.ts"

/**
 * Opens sibling channels, which share the link of a main channel. When the main channel moves to a
 * new link, the sibling follows it.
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
