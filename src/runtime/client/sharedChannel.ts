/** Channels on links that the hosts have already. */
import type { Clock } from "../../base/ports.ts"
import type { Channel } from "../../link/link.ts"
import type { LastingChannelPort } from "../../link/linkPool.ts"
import { Backoff, type BackoffOptions } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { randomBelow } from "../transport/clocks.ts"
import { type KeptChannel, LinkChannel } from "./linkChannel.ts"
import type { OpenChannel } from "./memberConnections.ts"

/** Opens channels beside another one, the main channel, and follows that to new links. */
export const openBeside =
  (clock: Clock, mainOf: () => Channel | undefined): OpenChannel =>
  (group, _, options) => {
    const backoff = { limits: options.limits, clock, random: randomBelow }
    const keep = (port: LastingChannelPort) => new ChannelBeside(mainOf, port, backoff)
    return new LinkChannel({ ...options, group, keep })
  }

const MOVED: Goodbye = { code: "replaced", detail: "the hosts have a newer link" }

class ChannelBeside implements KeptChannel {
  private readonly mainOf: () => Channel | undefined
  private readonly port: LastingChannelPort
  private readonly options: BackoffOptions
  private readonly backoff: Backoff
  private main: Channel | undefined
  private channel: Channel | undefined

  constructor(
    mainOf: () => Channel | undefined,
    port: LastingChannelPort,
    options: BackoffOptions
  ) {
    this.mainOf = mainOf
    this.options = options
    this.backoff = new Backoff(options)
    this.port = {
      ...port,
      opened: (channel, theirs) => {
        this.backoff.reset()
        port.opened(channel, theirs)
      },
      closed: (channel, end) => {
        if (this.channel === channel) {
          this.channel = undefined
          this.backoff.next(end.goodbye)
        }
        port.closed(channel, end)
      }
    }
    this.tick()
  }

  tick(): void {
    const main = this.mainOf()
    if (main === undefined) return
    if (main !== this.main) {
      this.main = main
      this.channel?.close(MOVED)
    } else if (this.channel !== undefined || this.options.clock.nowMs() < this.backoff.dueMs) return
    const channel = main.openBeside(this.port)
    if (!channel.isClosed) this.channel = channel
  }

  close(goodbye: Goodbye): void {
    this.channel?.close(goodbye)
  }
}
