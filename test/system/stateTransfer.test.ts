/** Tests state transfer of a large snapshot to a lagging member over real sockets. */

import { assert, describe, it } from "vitest"
import { put as putOf } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import type { Channel } from "../../src/link/channel.ts"
import * as Policy from "../../src/quorum/Policy.ts"
import { encodeFetchRequest } from "../../src/runtime/host/fetchMessage.ts"
import { makeBlob, parseChunkEnds } from "../../src/state/blob.ts"
import type { SecurityLevel } from "../../src/wire/linkHello.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { eventually } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { SHORT_TIMEOUTS } from "../support/sockets/testNetwork.ts"

const CALL_MS = 300_000
const submit = ReplicatedStore.spec.methods.find(({ name }) => name === "submit")!
/** Keeps the sent log small, so that a member that was down needs a state transfer. */
const limits = (more: Partial<Limits>): Partial<Limits> => ({
  sentLogBytesMax: 2 * LIMITS.peerInFlightBytesMax,
  ...more
})

const open = (more: Partial<Limits>, security: SecurityLevel): Promise<SocketGroup> =>
  SocketGroup.make({
    durable: true,
    keys: security !== "plaintext",
    security,
    clients: "any",
    proxySeed: 1,
    limits: { ...SHORT_TIMEOUTS, ...limits(more) }
  })

/** Writes `count` values of the given size, each under its own key. */
const put = async (group: SocketGroup, count: number, bytes: number): Promise<void> => {
  const client = group.makeGroupClient()
  for (let i = 0; i < count; i++) {
    const value = String.fromCharCode(97 + (i % 26)).repeat(bytes)
    const body = submit.input.encode(encodeCommand(putOf(`k${i}`, value)))
    await new Promise<void>((over) => {
      client.start<Uint8Array, unknown>({
        method: getMethodId(submit.fullName),
        call: submit.call,
        decode: (reply) => reply,
        policy: Policy.first(),
        body: () => body,
        targets: client.system.members,
        timeoutMs: CALL_MS,
        done: (result) => {
          assert.isTrue(result.ok)
          over()
        }
      })
    })
  }
}

const transfer = (group: SocketGroup, id: number) => group.running.get(id)!.runtime.node.transfer
const applied = (group: SocketGroup, id: number): number =>
  group.running.get(id)!.runtime.node.engine.state.lanes.get("slots")!.applied
/** Returns the application snapshot from a node's checkpoint. */
const state = (group: SocketGroup, id: number): Uint8Array => {
  const { entries } = group.running.get(id)!.runtime.node.engine.checkpoint()
  return entries.flatMap((e) => (e.kind === "installed" ? [e.body] : []))[0]!
}
const until = (condition: () => boolean): Promise<void> =>
  eventually(() => assert.isTrue(condition()))

/** Commits the writes on nodes 1 and 2, and then starts node 3, which has missed all of them. */
const startWithLaggingMember = async (
  more: Partial<Limits>,
  count: number,
  bytes: number,
  security: SecurityLevel = "plaintext"
): Promise<SocketGroup> => {
  const group = await open(more, security)
  for (const id of [1, 2]) await group.start(id, ReplicatedStore)
  await put(group, count, bytes)
  await until(() => [1, 2].every((id) => applied(group, id) >= count))
  await group.start(3, ReplicatedStore)
  return group
}

describe("state transfer to a lagging member", () => {
  it("downloads 8 MiB within the rate limit when a source is killed", async () => {
    const bytesPerSecond = 4 * 2 ** 20
    const group = await startWithLaggingMember({ fetchBytesPerSecond: bytesPerSecond }, 32, 262_000)
    await until(() => transfer(group, 3).counters.chunks > 0)
    const fromMs = performance.now()
    const before = transfer(group, 3).counters.chunks
    // A peer whose snapshot is not ready when the download starts never becomes a source.
    const [killed, survivor] = transfer(group, 2).counters.servedBytes > 0 ? [2, 1] : [1, 2]
    await group.kill(killed)
    await until(() => applied(group, 3) >= 32)
    const seconds = (performance.now() - fromMs) / 1_000
    assert.deepEqual(state(group, 3), state(group, survivor))
    const fetched = 32 * 262_000 - before * LIMITS.fetchChunkBytes
    assert.isAtLeast(seconds, (fetched - bytesPerSecond / 10) / bytesPerSecond)
  })

  /** Starts a group with 64 KiB messages and a 4 MiB snapshot. */
  const small = (bytesPerSecond: number, security?: SecurityLevel): Promise<SocketGroup> =>
    startWithLaggingMember(
      {
        bodyBytesMax: 65_536,
        peerInFlightBytesMax: 131_072,
        sentLogBytesMax: 262_144,
        fetchChunkBytes: 65_536,
        fetchRangeBytes: 65_536,
        fetchBytesPerSecond: bytesPerSecond,
        fetchTimeoutMs: 1_000
      },
      100,
      42_000,
      security
    )
  const CHUNK_COUNT = Math.ceil((100 * 42_000) / 65_536)

  it("resumes without discarding downloaded chunks when all connections are cut", async () => {
    const group = await small(4 * 2 ** 20)
    for (const share of [0.2, 0.5, 0.8]) {
      await until(() => transfer(group, 3).counters.chunks > share * CHUNK_COUNT)
      for (const proxy of group.network.around(3)) proxy.cut()
    }
    await until(() => applied(group, 3) >= 100)
    assert.deepEqual(state(group, 3), state(group, 1))
    const whole = state(group, 1)
    const chunks = parseChunkEnds(makeBlob(whole, 65_536).manifest, whole.length, 65_536)!
    assert.isAtMost(transfer(group, 3).counters.chunks, chunks.length + 4)
  })

  it("starts over and completes when the member is killed during the download", async () => {
    const group = await small(4 * 2 ** 20)
    await until(() => transfer(group, 3).counters.chunks > CHUNK_COUNT / 2)
    await group.kill(3)
    await group.start(3, ReplicatedStore)
    await until(() => applied(group, 3) >= 100)
    assert.deepEqual(state(group, 3), state(group, 1))
  })

  it("transfers a manifest that exceeds both a message and the channel's queue", async () => {
    const tight = { bodyBytesMax: 65_536, creditBytes: 262_144, linkQueueBytesMax: 786_432 }
    const log = { peerInFlightBytesMax: 262_144, sentLogBytesMax: 524_288 }
    const chunks = { fetchChunkBytes: 64, fetchBytesMax: 4 * 2 ** 20 }
    const group = await startWithLaggingMember({ ...tight, ...log, ...chunks }, 20, 42_000)
    await until(() => applied(group, 3) >= 20)
    assert.deepEqual(state(group, 3), state(group, 1))
    assert.isAbove(makeBlob(state(group, 1), 64).manifest.length, tight.linkQueueBytesMax)
  })

  it("closes the transfer channel of a member that breaks its rules, and only that", async () => {
    const group = await small(2 ** 30, "encrypted")
    await until(() => applied(group, 3) >= 100)
    const { node } = group.running.get(2)!.runtime
    const ordinary = node.endpoint.channelTo(1)!
    /** Opens a channel from node 2 to node 1, and resolves to the reason for which it closes. */
    const attack = (claimed: number, act: (channel: Channel) => void) =>
      new Promise<string>((resolve) =>
        ordinary.openSibling({
          hello: () => ({ ...node.endpoint.makeHello(1), node: claimed, transfer: true }),
          check: () => undefined,
          onOpen: act,
          receive: act,
          onClose: (_, { text }) => resolve(text)
        })
      )
    const send = (channel: Channel, body: Uint8Array, left = 0) =>
      channel.send({ kind: "transfer", body, left })
    for (const other of [3, 9]) assert.match(await attack(other, () => {}), /on the same link/)
    assert.match(await attack(2, (it) => send(it, Uint8Array.of(255, 1))), /malformed/)
    assert.match(await attack(2, (it) => send(it, Uint8Array.of(0), 2 ** 40)), /malformed/)
    const blob = makeBlob(state(group, 1), 65_536)
    transfer(group, 1).offer(1, blob)
    const range = { digest: blob.digest, manifest: false, offset: 0, length: 65_536 }
    // The requester keeps asking, and grants no credit for the replies.
    const flood = (channel: Channel) => {
      for (let i = 0; i < 4; i++) send(channel, encodeFetchRequest(range))
    }
    assert.match(await attack(2, flood), /too many unread/)
    assert.isTrue(ordinary.isOpen)
    const vote = { kind: "rewind", sequence: 1 } as const
    assert.match(await attack(2, (it) => it.send(vote)), /"rewind" message from a transfer channel/)
  })

  it("P14: closes the transfer channel of a member that exceeds its work budget", async () => {
    const limits = { workBurst: 10_000, workPerTick: 100 }
    const group = await SocketGroup.make({ size: 4, faults: "byzantine", keys: true, limits })
    for (const id of [1, 2]) await group.start(id, Bracha)
    const { node } = group.running.get(2)!.runtime
    await until(() => node.endpoint.channelTo(1) !== undefined)
    const list = { digest: new Uint8Array(), manifest: true, offset: 0, length: 0 }
    const ask = (channel: Channel) => {
      channel.release()
      channel.send({ kind: "transfer", body: encodeFetchRequest(list), left: 0 })
    }
    const reason = await new Promise<string>((resolve) =>
      node.endpoint.channelTo(1)!.openSibling({
        hello: () => ({ ...node.endpoint.makeHello(1), transfer: true }),
        check: () => undefined,
        onOpen: (channel) => Array.from({ length: 1_000 }, () => ask(channel)),
        receive: ask,
        onClose: (_, { text }) => resolve(text)
      })
    )
    assert.match(reason, /exceeds the member's work budget/)
  })

  it("does not blame a member for bytes that were corrupted in transit", async () => {
    const group = await small(4 * 2 ** 20, "encrypted")
    await until(() => transfer(group, 3).counters.chunks > 0.2 * CHUNK_COUNT)
    for (const proxy of group.network.around(3)) {
      proxy.draw = (random, connection) =>
        connection > 6 ? {} : { down: { flipAt: 30_000 + random.below(200_000) } }
      proxy.cut()
    }
    await until(() => applied(group, 3) >= 100)
    assert.deepEqual(state(group, 3), state(group, 1))
    assert.strictEqual(transfer(group, 3).counters.wrong, 0)
  })
})
