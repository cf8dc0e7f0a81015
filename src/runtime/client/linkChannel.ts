/** A client's channel to one node over a link. */
import type { Channel } from "../../link/link.ts"
import type { LastingChannelPort } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { ClientMessage, Message, Reply } from "../../wire/messages/message.ts"
import type { Group } from "../group/Group.ts"
import { checkIdentity } from "../group/hostIdentity.ts"
import type { NodeChannel, NodeChannelOptions } from "../transport/Transport.ts"

/** A channel that is opened again whenever it ends. */
export interface KeptChannel {
  readonly tick?: () => void
  readonly close: (goodbye: Goodbye) => void
}
interface LinkChannelOptions extends NodeChannelOptions {
  readonly group: Group["Service"]
  readonly keep: (port: LastingChannelPort) => KeptChannel
}

export const CLIENT_ENDS: Goodbye = { code: "cancelled", detail: "the client ends" }

export class LinkChannel implements NodeChannel {
  private readonly kept: KeptChannel
  private channel: Channel | undefined

  constructor(options: LinkChannelOptions) {
    const { hello, group } = options
    this.kept = options.keep({
      hello: () => hello,
      check: (theirs, { session }) =>
        options.check(theirs) ?? checkIdentity(group, theirs, session),
      opened: (channel, theirs) => {
        this.channel = channel
        options.up(theirs)
      },
      receive: (channel, message: Message) => {
        options.reply(message as Reply)
        channel.release()
      },
      closed: (channel, end) => {
        if (this.channel !== channel && this.channel !== undefined) return
        this.channel = undefined
        options.down(end.text, end.goodbye)
      },
      failed: (end) => options.down(end.text, end.goodbye)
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
    this.kept.tick?.()
  }
  close(): void {
    this.kept.close(CLIENT_ENDS)
  }
}
