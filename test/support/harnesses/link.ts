/** Connects two link cores without a network, with a single channel between them. */
import { checkLimits } from "../../../src/base/checkLimits.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { Packet } from "../../../src/base/ports.ts"
import type { Channel, ChannelPort, LinkEnd } from "../../../src/link/channel.ts"
import { checkHello } from "../../../src/link/checkHello.ts"
import {
  type Handshake,
  makeAcceptorHandshake,
  makeDialerHandshake
} from "../../../src/link/handshake.ts"
import { LinkCore, toPacket } from "../../../src/link/link.ts"
import { type Hello, LINK_VERSION } from "../../../src/wire/channelHello.ts"
import { decodeFrame, encodeFrame, type FrameContent } from "../../../src/wire/frame.ts"
import type { Goodbye } from "../../../src/wire/goodbye.ts"
import type { Message } from "../../../src/wire/messages/message.ts"

export const makeHello = (node: number, more: Partial<Hello> = {}): Hello => ({
  version: LINK_VERSION,
  group: "g",
  groupDigest: new Uint8Array(32).fill(1),
  node,
  clientKey: new Uint8Array(node === 0 ? 32 : 0),
  storeId: new Uint8Array(node === 0 ? 0 : 16),
  incarnation: new Uint8Array(16),
  expiryWatermarkMs: 0,
  receivedSequence: 0,
  clockMs: 0,
  ...more
})
export const SMALL_LIMITS: Limits = {
  ...LIMITS,
  bodyBytesMax: 2000,
  batchBytesMax: 4000,
  batchBytesTarget: 500,
  batchEnvelopesTarget: 8,
  peerInFlightBytesMax: 3000,
  fragmentBytes: 700,
  creditBytes: 4800,
  linkQueueBytesMax: 12_000
}
checkLimits(SMALL_LIMITS)

export interface TestLinkOptions {
  /** The key that the connection has authenticated. */
  readonly peerKey?: Uint8Array | undefined
  readonly hello: Hello
  readonly limits?: Limits
  readonly handshake?: Handshake
  readonly check?: ChannelPort["check"]
  readonly receive?: (channel: Channel, message: Message) => void
  /** Selects the port for a channel that the peer opens. Defaults to this side's own port. */
  readonly offered?: (theirs: Hello) => ChannelPort | Goodbye | undefined
  /** Runs when a channel opens, before the recorder's `channel` field is updated. */
  readonly opened?: (channel: Channel) => void
}

/** Records the events of one channel. */
export class ChannelRecorder {
  readonly received: Array<Message> = []
  readonly opened: Array<Hello> = []
  readonly ends: Array<LinkEnd> = []
  channel: Channel | undefined
  readonly port: ChannelPort
  constructor({ hello, check, receive, opened }: TestLinkOptions) {
    this.port = {
      hello: () => hello,
      check: check ?? ((theirs) => checkHello(hello, theirs)),
      onOpen: (channel, theirs) => {
        opened?.(channel)
        this.channel = channel
        this.opened.push(theirs)
      },
      receive: (channel, message) => {
        this.received.push(message)
        receive?.(channel, message)
      },
      onClose: (_, end) => this.ends.push(end)
    }
  }
}

export class TestLink extends ChannelRecorder {
  readonly core: LinkCore
  private hurried = 0
  private flushing = false
  constructor(options: TestLinkOptions) {
    super(options)
    const { offered, limits = LIMITS } = options
    this.core = new LinkCore({
      limits,
      remote: "the other side",
      handshake: options.handshake ?? plaintextAcceptor(),
      getPeerKey: () => options.peerKey,
      onOpen: () => {},
      onChannelOffer: (theirs) => offered?.(theirs) ?? this.port,
      scheduleFlush: () => {},
      flushNow: () => {
        // A nested flush would send the next packet before the current one.
        if (this.flushing) throw new Error("hurried within a flush")
        this.hurried++
      }
    })
  }
  /** The number of `flushNow` calls. */
  get hurries(): number {
    return this.hurried
  }
  flushAll(): Array<Packet> {
    const packets: Array<Packet> = []
    this.flushing = true
    for (let p = this.core.nextPacket(); p !== undefined; p = this.core.nextPacket())
      packets.push(toPacket(p))
    this.flushing = false
    return packets
  }
  contents(): ReadonlyArray<FrameContent> {
    return this.flushAll().map(({ frame }) => decodeFrame(frame)!.content)
  }
  take(packets: ReadonlyArray<Packet>): void {
    for (const packet of packets) this.core.receive(packet)
  }
  /** Marks all received messages as processed. */
  release(): void {
    this.channel?.release()
  }
}

export const plaintextDialer = (): Handshake => makeDialerHandshake({ security: "plaintext" })
export const plaintextAcceptor = (): Handshake =>
  makeAcceptorHandshake({ securityLevels: ["plaintext"], allow: () => undefined })

/** Delivers packets until neither side has anything to send. */
export const deliverAll = (a: TestLink, b: TestLink): void => {
  for (let more = true; more;) {
    const [to, fro] = [a.flushAll(), b.flushAll()]
    b.take(to)
    a.take(fro)
    more = to.length + fro.length > 0
  }
}
/** Connects two sides. The first side dials and opens a channel. */
export const makeLinkPair = (a: TestLinkOptions, b: TestLinkOptions): [TestLink, TestLink] => {
  const pair: [TestLink, TestLink] = [
    new TestLink({ handshake: plaintextDialer(), ...a }),
    new TestLink(b)
  ]
  deliverAll(...pair)
  pair[0].core.open(pair[0].port)
  deliverAll(...pair)
  return pair
}
export const linkMembers = (
  limits: Limits = LIMITS,
  more: Partial<TestLinkOptions> = {}
): [TestLink, TestLink] =>
  makeLinkPair({ hello: makeHello(1), limits }, { hello: makeHello(2), limits, ...more })

export const linkHello = (version = LINK_VERSION): FrameContent => ({
  kind: "handshake",
  hello: { versions: [version] }
})
/** Returns handcrafted packets that open a link and then a channel with `hello`. */
export const openingPackets = (hello: Hello): [Packet, Packet] => [
  makePacket(1, linkHello()),
  makePacket(2, { kind: "open", channel: 1, hello })
]
/** Returns a member's link with an open channel. The next packet needs sequence number 3. */
export const makeOpenLink = (limits: Limits = LIMITS): TestLink => {
  const side = new TestLink({ hello: makeHello(1), limits })
  side.take(openingPackets(makeHello(2)))
  side.flushAll()
  return side
}
export const makePacket = (sequence: number, content: FrameContent, credit = 0): Packet => ({
  frame: encodeFrame({ sequence, credit, content })
})
export const messagesFrame = (...list: ReadonlyArray<Message>): FrameContent => ({
  kind: "messages",
  channel: list.length === 0 ? 0 : 1,
  messages: list
})
export const retransmit = (sequence: number): Message => ({
  kind: "retransmit",
  sequence: sequence
})
export const phaseMessage = (sequence: number, length: number): Message => ({
  kind: "phase",
  sequence: sequence,
  lane: "slots",
  index: 1,
  method: 7,
  round: 0,
  ackedBelow: 0,
  body: new Uint8Array(length)
})
export const receivedSequences = (side: ChannelRecorder): ReadonlyArray<number> =>
  side.received.flatMap((m) => (m.kind === "phase" ? [m.sequence] : []))
