import { describe, expect, it } from "vitest"
import { makeHello } from "../../test/support/harnesses/link.ts"
import { MEMBERS, makeKeyring, signAs } from "../../test/support/harnesses/signingNode.ts"
import { echo } from "../../test/support/stepped/engineHelpers.ts"
import {
  bracha,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../test/support/stepped/jsonProtocol.ts"
import { MemoryDisk } from "../../test/support/storage/memoryDisk.ts"
import { LIMITS } from "../base/limits.ts"
import { runToEnd } from "../base/runToEnd.ts"
import { ClientKey } from "../client/clientKey.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { randomBytes as random } from "../runtime/transport/clocks.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type { LaneKey } from "../wire/messages/laneKey.ts"
import type { Cancel, Message, Reply, Request } from "../wire/messages/message.ts"
import type { DialTarget } from "./dialOrder.ts"
import type { EndpointChannel } from "./endpoint.ts"
import { makeNode, type NodeOptions } from "./node.ts"
import { Wal } from "./wal/wal.ts"

const NOW_MS = 1_000_000
/** A time above the expiry watermark of a node that has just started without a WAL. */
const OPENED_MS = NOW_MS + LIMITS.sessionAheadMsMax + 1
const digest = new Uint8Array(32).fill(1)
const waits = makeProtocol("p", { ask: ["multiparty", ({ wait }) => wait] })
/** A protocol whose calls stay pending until their client cancels them. */
const slow = { ...waits, methods: waits.methods.map((it) => ({ ...it, abandon: true })) }

const makeTestNode = (nowMs: () => number, overrides: Partial<NodeOptions<EndpointChannel>> = {}) =>
  makeNode({
    group: { name: "g", digest, durable: false, keys: new Map() },
    self: 1,
    system: makeQuorumSystem([1], "crash"),
    protocols: [bracha, slow],
    limits: LIMITS,
    isEffect: () => false,
    checkLink: () => undefined,
    ports: {
      clock: { nowMs },
      randomBytes: (length: number) => new Uint8Array(length),
      report: () => {},
      halt: () => {},
      wake: () => {},
      wakeAt: () => {}
    },
    ...overrides
  } as unknown as NodeOptions<EndpointChannel>)

const bootNode = ({ endpoint }: ReturnType<typeof makeTestNode>): void => {
  runToEnd(endpoint.bootSteps())
  endpoint.start()
}

const start = (limits = LIMITS) => {
  let nowMs = NOW_MS
  const node = makeTestNode(() => nowMs, { limits })
  bootNode(node)
  node.endpoint.drain()
  nowMs = OPENED_MS
  return node
}

it("ReplicaEndpoint does not count routes without a link toward clientLinksMax", () => {
  const node = start({ ...LIMITS, clientLinksMax: 2 })
  for (let call = 0; call < 5; call++) node.endpoint.openRoute({ send: () => {} })
  const channel = { localHello: node.endpoint.makeHello(), session: undefined }
  expect(node.endpoint.makePort().check(makeHello(0), channel as never)).toBeUndefined()
})

it("ReplicaEndpoint becomes ready only after peers have had time to report their progress", () => {
  let nowMs = OPENED_MS
  const node = makeTestNode(() => nowMs, { system: makeQuorumSystem([1, 2, 3], "crash") })
  bootNode(node)
  node.endpoint.drain()
  const channel = { localHello: node.endpoint.makeHello(), session: undefined, send: () => {} }
  node.endpoint.makePort().onOpen(channel as never, makeHello(2))
  expect(node.endpoint.isReady).toBe(false)
  nowMs += 1_500
  expect(node.endpoint.isReady).toBe(true)
})

it("ReplicaEndpoint withholds credit, and drops nothing, while verification lags", () => {
  const batches: Array<() => void> = []
  const verify = (jobs: ReadonlyArray<unknown>, done: (valid: Array<boolean>) => void): void =>
    void batches.push(() => done(jobs.map(() => true)))
  const node = makeTestNode(() => OPENED_MS, {
    system: makeQuorumSystem(MEMBERS, "byzantine"),
    protocols: [{ ...bracha, methods: bracha.methods.map((it) => ({ ...it, signed: true })) }],
    limits: { ...LIMITS, peerInFlightBytesMax: 400, inboxMax: 10 },
    keyring: { ...makeKeyring(1), verifier: { ...makeKeyring(1).verifier, verify } }
  })
  bootNode(node)
  const port = node.endpoint.makePort()
  const released: Array<number> = []
  const channels = [2, 3, 4].map((peer) => {
    const channel = { client: "", send: () => {}, release: () => released.push(peer) }
    port.onOpen(channel as never, makeHello(peer))
    return channel as never
  })
  for (let index = 1; index <= 20; index++)
    port.receive(channels[0]!, signAs(2, echo(index, { sequence: index })))
  port.receive(channels[1]!, signAs(3, echo(1)))
  node.endpoint.drain()
  expect(node.core.queues()["verifying"]).toBe(21)
  expect(released).toEqual([3])
  // A member's backlog must not cause the node to reject clients.
  const replies: Array<Reply> = []
  const route = node.endpoint.openRoute({ send: (reply) => replies.push(reply) })
  node.endpoint.handleClientMessage(route, makeRequest("p", "ask", {}))
  expect(replies).toEqual([])
  for (const finish of batches) finish()
  expect(node.core.queues()["inbox"]).toBe(22)
  node.endpoint.drain()
  expect(released).toEqual([3, 2])
})

it("ReplicaEndpoint counts the retransmissions in a channel's queue against the window", () => {
  let nowMs = NOW_MS
  const node = makeTestNode(() => nowMs, {
    system: makeQuorumSystem([1, 2, 3], "crash"),
    limits: { ...LIMITS, peerInFlightBytesMax: 1 }
  })
  bootNode(node)
  node.endpoint.drain()
  nowMs = OPENED_MS
  const route = node.endpoint.openRoute({ send: () => {} })
  const lane = makeSession(1, OPENED_MS)
  for (const index of [1, 2]) {
    const request = makeRequest("rb", "broadcast", { text: "a" }, { session: lane, index })
    node.endpoint.handleClientMessage(route, request)
  }
  const sent: Array<Message> = []
  const channel = { client: "", queuedBytes: 0, send: (it: Message) => sent.push(it), release() {} }
  const port = node.endpoint.makePort()
  port.onOpen(channel as never, makeHello(2))
  /** Returns the indexes of the votes that the node sends in response. */
  const receive = (message: Message): Array<number> => {
    port.receive(channel as never, message)
    node.endpoint.drain()
    return sent.splice(0).flatMap((it) => (it.kind === "phase" ? [it.index] : []))
  }
  const acknowledge = (received: number) => receive({ kind: "progress", received, finished: 0 })
  expect(receive({ kind: "retransmit", sequence: 0 })).toEqual([1])
  expect([acknowledge(1), acknowledge(2)]).toEqual([[2], []])
  expect(receive({ kind: "retransmitLane", lane, from: 1, to: 3 })).toEqual([1])
  channel.queuedBytes = 100
  expect(acknowledge(2)).toEqual([])
  channel.queuedBytes = 0
  expect(acknowledge(2)).toEqual([2])
})

it("P8: ReplicaEndpoint closes the channels with the most unread replies at the limit", () => {
  const node = start({ ...LIMITS, repliesUnreadBytesMax: 1_000 })
  const port = node.endpoint.makePort()
  const closed: Array<number> = []
  const channels = [300, 900, 400].map((queuedBytes) => {
    const channel = { queuedBytes, send() {}, release() {}, close: () => closed.push(queuedBytes) }
    port.onOpen(channel as never, makeHello(0))
    return channel as never
  })
  for (let index = 1; closed.length === 0 && index < 20; index++) {
    port.receive(channels[0]!, makeRequest("p", "unknown", {}, { index }))
    node.endpoint.drain()
  }
  expect(closed).toEqual([900])
})

it("ReplicaEndpoint raises its expiry watermark if it started alone with a slow clock", () => {
  let nowMs = NOW_MS
  const node = makeTestNode(() => nowMs, { system: makeQuorumSystem([1, 2, 3], "crash") })
  const connect = (peer: number, aheadMs: number): number => {
    const channel = { localHello: node.endpoint.makeHello(), session: undefined, send: () => {} }
    node.endpoint
      .makePort()
      .onOpen(channel as never, { ...makeHello(peer), clockMs: nowMs + aheadMs })
    node.endpoint.drain()
    return node.endpoint.makeHello().expiryWatermarkMs - NOW_MS - LIMITS.sessionAheadMsMax
  }
  bootNode(node)
  nowMs += LIMITS.startWaitMs
  node.endpoint.drain()
  expect(node.endpoint.notReadyReason).toBeUndefined()
  expect(connect(2, 180_000)).toBe(180_000)
  // A quorum has now reported its time, so later peers do not expire any sessions.
  expect(connect(3, 500_000)).toBe(180_000)
})

it("ReplicaEndpoint logs the store ID of a peer in a later epoch as soon as it connects", () => {
  const disk = new MemoryDisk({ later: (run) => run() })
  const boot = (init: boolean) => {
    const storeId = new Uint8Array(16)
    const node = makeTestNode(() => OPENED_MS, {
      group: { name: "g", digest, durable: true, keys: new Map() },
      system: makeQuorumSystem([1, 2], "crash"),
      epoch: 2,
      wal: Wal.open({ disk, limits: LIMITS, init, storeId, owner: "node 1" }) as Wal
    })
    bootNode(node)
    const channel = {
      localHello: node.endpoint.makeHello(2),
      client: "",
      send() {},
      release() {},
      close() {}
    }
    return {
      node,
      port: node.endpoint.makePort({ node: 2, address: "" }),
      channel: channel as never
    }
  }
  const first = boot(true)
  const hello = { ...first.node.endpoint.makeHello(), node: 2 }
  first.port.onOpen(first.channel, hello)
  first.node.endpoint.drain()
  first.node.endpoint.stop()
  const { port, channel } = boot(false)
  const replaced = { ...hello, storeId: new Uint8Array(16).fill(1) }
  expect(port.check(replaced, channel)?.code).toBe("wrong_store")
})

const WRONG_KEY: Goodbye = { code: "unauthenticated", detail: "" }
const WRONG_STORE: Goodbye = { code: "wrong_store", detail: "" }

describe.each([
  ["crash", 3],
  ["byzantine", 4]
] as const)("ReplicaEndpoint at the startup barrier of a %s group", (model, size) => {
  const members = Array.from({ length: size }, (_, i) => i + 1)

  /** Boots node 1 from a WAL without messages, and queues a call on which the node will vote. */
  const boot = (epoch = 1, checkLink = (): Goodbye | undefined => undefined) => {
    const time = { nowMs: NOW_MS }
    const sent: Array<string> = []
    const disk = new MemoryDisk({ later: (run) => run() })
    const storeId = new Uint8Array(16)
    const node = makeTestNode(() => time.nowMs, {
      group: { name: "g", digest, durable: true, keys: new Map() },
      system: makeQuorumSystem(members, model),
      epoch,
      checkLink,
      wal: Wal.open({ disk, limits: LIMITS, init: true, storeId, owner: "node 1" }) as Wal
    })
    bootNode(node)
    const send = ({ kind }: Message) => void sent.push(kind)
    const session = makeSession(1, NOW_MS)
    const request = makeRequest("rb", "broadcast", { text: "b" }, { session })
    node.endpoint.handleClientMessage(node.endpoint.openRoute({ send }), request)
    const connect = (peer: number, receivedSequence = 0): void => {
      const port = node.endpoint.makePort({ node: peer, address: "" } as DialTarget)
      const hello = { ...node.endpoint.makeHello(), node: peer, receivedSequence }
      const channel = {
        localHello: node.endpoint.makeHello(peer),
        client: "",
        send,
        release: () => {}
      } as never
      if (port.check(hello, channel) !== undefined) return
      port.onOpen(channel, hello)
      port.receive(channel, { kind: "retransmit", sequence: 0 })
    }
    const drain = (laterMs = 0): ReadonlyArray<string> => {
      time.nowMs += laterMs
      for (let turn = 0; turn < 3; turn++) node.endpoint.drain()
      return sent
    }
    return { node, connect, drain }
  }

  it("does not vote from a stale WAL", () => {
    const { node, connect, drain } = boot()
    // Only the other peers have received the lost vote, which was for a different value.
    connect(2)
    expect(drain()).toEqual([])
    for (const peer of members.slice(2)) connect(peer, 1)
    expect(drain()).toEqual([])
    expect(node.core.stopped).toBe(true)
  })

  it.each([
    { how: "that it has dialed", isDialed: true, key: undefined, stopped: true },
    { how: "whose link it has accepted", isDialed: false, key: undefined, stopped: true },
    { how: "with the wrong keys", isDialed: true, key: WRONG_KEY, stopped: false }
  ])("handles the refusal of its store ID by peers $how", ({ isDialed, key, stopped }) => {
    const { node, drain } = boot(1, () => key)
    const end = { scope: "channel", by: "peer", goodbye: WRONG_STORE, text: "" } as const
    for (const peer of members.slice(2)) {
      expect(node.core.stopped).toBe(false)
      const port = node.endpoint.makePort(isDialed ? { node: peer, address: "" } : undefined)
      const channel = { localHello: node.endpoint.makeHello(peer), client: "", send() {} } as never
      if (!isDialed) port.onOpen(channel, { ...node.endpoint.makeHello(), node: peer })
      port.onClose(channel, end)
      drain()
    }
    expect(node.core.stopped).toBe(stopped)
  })

  it("does not vote in a later epoch until a quorum has confirmed the WAL", () => {
    const { connect, drain } = boot(2)
    for (const peer of members.slice(1, -1)) {
      expect(drain(LIMITS.startWaitMs)).toEqual([])
      connect(peer)
    }
    expect(drain()).toContain("phase")
  })
})

describe("session ownership", () => {
  /** Connects a client that has its own key, over a link that has authenticated that key. */
  const client = (node: ReturnType<typeof start>, fill: number) => {
    const publicKey = new Uint8Array(32).fill(fill)
    const scope = { digest, epoch: 0 }
    const key = new ClientKey({ scope, publicKey, signer: undefined, random, members: 1 })
    const replies: Array<Reply> = []
    const peerHello = { ...makeHello(0), clientKey: publicKey }
    const channel = {
      peerHello,
      session: { version: peerHello.version, peerKey: publicKey },
      send: (reply: Reply) => replies.push(reply),
      release: () => {}
    } as never
    node.endpoint.makePort().onOpen(channel, peerHello)
    const send = (message: Request | Cancel): string | undefined => {
      node.endpoint.makePort().receive(channel, message)
      node.endpoint.drain()
      return replies.splice(0)[0]?.code
    }
    return { key, send }
  }
  const ask = (session: LaneKey, index = 1) => makeRequest("p", "ask", {}, { session, index })

  it("rejects a call in another client's session, even before the owner has called", () => {
    const node = start()
    const [victim, thief] = [client(node, 7), client(node, 8)]
    const session = victim.key.createSession(OPENED_MS)
    // The thief has captured a request that the victim sent to a different node.
    const seen = victim.key.attachNonce(ask(session))
    expect(thief.send(seen)).toBe("aborted")
    expect(thief.send(thief.key.attachNonce(ask(session)))).toBe("aborted")
    expect(victim.send(seen)).toBeUndefined()
    expect(node.engine.status.size()).toMatchObject({ instances: 1 })
  })

  it("ignores a cancellation from a client that does not own the session", () => {
    const node = start()
    const [victim, thief] = [client(node, 7), client(node, 8)]
    const session = victim.key.createSession(OPENED_MS)
    victim.send(victim.key.attachNonce(ask(session)))
    const cancel = victim.key.attachNonce({ kind: "cancel", session, index: 1 })
    thief.send(cancel)
    expect(node.engine.status.size()).toMatchObject({ instances: 1 })
    victim.send(cancel)
    expect(node.engine.status.size()).toMatchObject({ instances: 0 })
  })
})
