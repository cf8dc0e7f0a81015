/**
 * Measures an envelope that is echoed through a link, without engine and calls. The difference to
 * the CPU time of `raw` is the cost of a link.
 */
import { Effect } from "effect"
import { LIMITS } from "../../src/base/limits.ts"
import type { Channel, ChannelPort } from "../../src/link/link.ts"
import { LinkPool, type LinkPoolOptions } from "../../src/link/linkPool.ts"
import { acceptorHandshake, dialerHandshake } from "../../src/link/security/handshake.ts"
import { makeConnectCarrier } from "../../src/platform-node/http2/connectTransport.ts"
import { nodeCrypto } from "../../src/platform-node/keys/nodeCrypto.ts"
import { makeSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import { makeClock } from "../../src/runtime/transport/clocks.ts"
import { Turn } from "../../src/runtime/transport/turn.ts"
import { type Hello, LINK_VERSION } from "../../src/wire/channelHello.ts"
import { sessionKey } from "../../src/wire/messages/laneKey.ts"
import type { Message } from "../../src/wire/messages/message.ts"
import type { Client, ClusterBench, ClusterSettings } from "../harness/types.ts"

export const link: ClusterBench = {
  kind: "cluster",
  about: "an envelope echoed through a link to each node, waiting for a majority: no engine",
  transports: ["link"],
  links: ["plaintext", "encrypted"],
  nodes: 1,
  inflight: 1024,
  payloadBytes: 16,
  node: (settings, id) => serve(settings, id),
  client: (settings) => connect(settings)
}

const SESSION = sessionKey(1, new Uint8Array(16))
const bytes = (length: number): Uint8Array => new Uint8Array(length).fill(1)
const helloOf = (node: number): Hello => ({
  version: LINK_VERSION,
  group: "bench",
  groupDigest: bytes(32),
  node,
  clientKey: bytes(node === 0 ? 32 : 0),
  storeId: bytes(node === 0 ? 0 : 16),
  incarnation: bytes(16),
  expiryWatermarkMs: 0,
  heard: 0,
  clockMs: 0
})

const keyed = { suite: nodeCrypto, signer: makeSigner() }

/** Makes the links of this process, which work in turns like those of a node. */
const linksOf = (more: Partial<LinkPoolOptions>): LinkPool => {
  const carrier = makeConnectCarrier()
  const turn = new Turn(() => {
    for (const channel of channels) channel.release()
    links.flush()
  })
  const links: LinkPool = new LinkPool({
    limits: LIMITS,
    clock: makeClock(),
    random: (below) => Math.floor(Math.random() * below),
    dial: (address, events) => carrier.dial(address, events),
    wake: () => turn.wake(),
    broke: () => {},
    ...more
  })
  setInterval(() => links.tick(), LIMITS.tickMs).unref()
  return links
}
const channels = new Set<Channel>()

const portOf = (
  node: number,
  receive: (channel: Channel, message: Message) => void,
  opened: (channel: Channel) => void = () => {}
): ChannelPort => ({
  hello: () => helloOf(node),
  check: () => undefined,
  opened: (channel) => {
    channels.add(channel)
    opened(channel)
  },
  receive,
  closed: (channel) => void channels.delete(channel)
})

const serve = async ({ addresses, links: strength }: ClusterSettings, id: number) => {
  const accepting = () =>
    acceptorHandshake({ ...keyed, strengths: [strength], allow: () => undefined })
  const links = linksOf({ accepting })
  const echo = portOf(id, (channel, message) => {
    if (message.kind !== "request") return
    const { session, index, body } = message
    channel.send({ kind: "reply", session, index, body })
  })
  links.offer({ name: "bench", digest: helloOf(id).groupDigest }, echo)
  const services = {
    accept: (connection: Parameters<LinkPool["accept"]>[0]) => links.accept(connection),
    services: [],
    unary: () => () => {},
    greet: () => ({ code: "not_ready" as const, detail: "" }),
    garbage: () => {}
  }
  await Effect.runPromise(makeConnectCarrier().listen(addresses[id - 1]!, services))
}

interface Call {
  echoes: number
  readonly done: (failed: boolean) => void
}

const connect = async (settings: ClusterSettings): Promise<Client> => {
  const { addresses, payloadBytes, links: strength } = settings
  const needed = Math.floor(addresses.length / 2) + 1
  const body = bytes(payloadBytes)
  const calls = new Map<number, Call>()
  let last = 0
  const echoed = (_: Channel, message: Message): void => {
    if (message.kind !== "reply") return
    const call = calls.get(message.index)
    if (call === undefined || ++call.echoes < needed) return
    calls.delete(message.index)
    call.done(false)
  }
  const links = linksOf({})
  const handshake = () => dialerHandshake({ ...keyed, strength })
  const open = (address: string) =>
    new Promise<Channel>((resolve, reject) => {
      const failed = (end: { readonly text: string }) => reject(new Error(end.text))
      const port = { ...portOf(0, echoed, resolve), failed }
      links.keepChannel({ name: address, address, handshake }, port)
    })
  const opened = await Promise.all(addresses.map(open))
  return {
    operation: (done) => {
      const index = ++last
      calls.set(index, { echoes: 0, done })
      const call = { session: SESSION, index, ackedBelow: 1, method: 1, deadlineMs: 5_000, body }
      for (const channel of opened) channel.send({ kind: "request", ...call })
    },
    close: async () => links.close({ code: "cancelled", detail: "" })
  }
}
