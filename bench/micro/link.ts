/**
 * Measures the overhead of the link layer. A link is Quorate's long-lived connection between two
 * processes, which adds framing, flow control and optional encryption to an HTTP/2 stream. This
 * benchmark echoes messages over links without any protocol logic.
 */

import * as Effect from "effect/Effect"
import { defineExperiment, defineSystem } from "quorate/bench"
import { LIMITS } from "../../src/base/limits.ts"
import type { Encryption } from "../../src/base/ports.ts"
import type { Channel, ChannelPort } from "../../src/link/channel.ts"
import { makeAcceptorHandshake, makeDialerHandshake } from "../../src/link/handshake.ts"
import { LinkPool, type LinkPoolOptions } from "../../src/link/linkPool.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { makeSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import { makeClock } from "../../src/runtime/transport/clocks.ts"
import { getEncryption } from "../../src/runtime/transport/Transport.ts"
import { TurnScheduler } from "../../src/runtime/transport/turn.ts"
import { type Hello, LINK_VERSION } from "../../src/wire/channelHello.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import type { Message } from "../../src/wire/messages/message.ts"
import type { NodePlacement, Placement } from "../harness/experiment.ts"

const SESSION = makeSessionKey(1, new Uint8Array(16))
const makeBytes = (length: number): Uint8Array => new Uint8Array(length).fill(1)
const makeHello = (node: number): Hello => ({
  version: LINK_VERSION,
  group: "bench",
  groupDigest: makeBytes(32),
  node,
  clientKey: makeBytes(node === 0 ? 32 : 0),
  storeId: makeBytes(node === 0 ? 0 : 16),
  incarnation: makeBytes(16),
  expiryWatermarkMs: 0,
  receivedSequence: 0,
  clockMs: 0
})

const signer = makeSigner()

/** Creates a link pool that flushes once per event loop iteration, as a real node does. */
const makeLinkPool = (overrides: Partial<LinkPoolOptions>): LinkPool => {
  const transport = makeConnectTransport()
  const turn = new TurnScheduler(() => {
    for (const channel of channels) channel.release()
    links.flush()
  })
  const links: LinkPool = new LinkPool({
    limits: LIMITS,
    clock: makeClock(),
    random: (below) => Math.floor(Math.random() * below),
    dial: (address, events) => transport.dial(address, events),
    encryption: getEncryption(transport, signer) as Encryption,
    scheduleFlush: () => turn.wake(),
    onLinkEnd: () => {},
    ...overrides
  })
  setInterval(() => links.tick(), LIMITS.tickMs).unref()
  return links
}
const channels = new Set<Channel>()

const makePort = (
  node: number,
  receive: (channel: Channel, message: Message) => void,
  opened: (channel: Channel) => void = () => {}
): ChannelPort => ({
  hello: () => makeHello(node),
  check: () => undefined,
  onOpen: (channel) => {
    channels.add(channel)
    opened(channel)
  },
  receive,
  onClose: (channel) => void channels.delete(channel)
})

type Security = "plaintext" | "encrypted"

const serve = async (security: Security, { id, listen }: NodePlacement) => {
  const makeAcceptHandshake = () =>
    makeAcceptorHandshake({ securityLevels: [security], allow: () => undefined })
  const links = makeLinkPool({ makeAcceptHandshake })
  const echo = makePort(id, (channel, message) => {
    if (message.kind !== "request") return
    const { session, index, body } = message
    channel.send({ kind: "reply", session, index, body })
  })
  links.offer({ name: "bench", digest: makeHello(id).groupDigest }, () => echo)
  const services = {
    accept: (connection: Parameters<LinkPool["accept"]>[0]) => links.accept(connection),
    services: [],
    unary: () => () => {},
    onProtocolError: () => {}
  }
  await Effect.runPromise(makeConnectTransport().listen(listen, services))
}

interface Call {
  echoes: number
  readonly done: (failed: boolean) => void
}

const connect = async (security: Security, { addresses, payloadBytes }: Placement) => {
  const needed = Math.floor(addresses.length / 2) + 1
  const body = makeBytes(payloadBytes)
  const calls = new Map<number, Call>()
  let lastIndex = 0
  const echoed = (_: Channel, message: Message): void => {
    if (message.kind !== "reply") return
    const call = calls.get(message.index)
    if (call === undefined || ++call.echoes < needed) return
    calls.delete(message.index)
    call.done(false)
  }
  const links = makeLinkPool({})
  const handshake = () => makeDialerHandshake({ security })
  const key = security === "plaintext" ? undefined : signer.publicKey
  const open = (address: string) =>
    new Promise<Channel>((resolve, reject) => {
      const onDialFailed = (end: { readonly text: string }) => reject(new Error(end.text))
      const port = { ...makePort(0, echoed, resolve), onDialFailed }
      links.openPersistentChannel({ name: address, address, key, handshake }, port)
    })
  const opened = await Promise.all(addresses.map(open))
  return (done: Call["done"]) => {
    const index = ++lastIndex
    calls.set(index, { echoes: 0, done })
    const call = { session: SESSION, index, ackedBelow: 1, method: 1, deadlineMs: 5_000, body }
    for (const channel of opened) channel.send({ kind: "request", ...call })
  }
}

const makeSystem = (security: Security) =>
  defineSystem({
    serve: (placement) => serve(security, placement),
    connect: (placement) => connect(security, placement)
  })

export default defineExperiment({
  systems: { plaintext: makeSystem("plaintext"), encrypted: makeSystem("encrypted") },
  nodes: [1],
  inflight: [1_024]
})
